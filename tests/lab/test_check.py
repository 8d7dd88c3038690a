"""`overweave check` on lab hosts: intended setups raise no alarm, and a red verdict gives location and
cause."""

from __future__ import annotations

import itertools
import json
import shlex
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab import remedies, routed
from tests.lab.marks import on_both, on_current

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

LABEL = "checked"
REMOVE_CONTAINERS = f"docker ps -aq --filter label={LABEL} | xargs -r docker rm -f"
HTTPD = "httpd -f -vv"
ADDRESS_COUNTER = itertools.count()


def run_container(bed, host, options, command="sleep 99999"):
    return bed.do(
        host, f"docker run -d -l {LABEL} --stop-signal KILL {options} {bed.image} {command}"
    ).strip()


def make_unused_address_options():
    """Return `docker run` options with an overlay address that has not been used yet.

    An engine may expect an address on its former host (moby#52661). That is a real outage, and red.
    """
    high, low = divmod(next(ADDRESS_COUNTER), 250)
    return f"--network overweave --ip 10.211.{100 + high}.{1 + low}"


def wrap_in_container_netns(container, command):
    return f"nsenter -t $(docker inspect -f {{{{.State.Pid}}}} {container}) -n {command}"


def create_overlay_network(bed, name, options=""):
    def removed():
        return bed.lab.host("host1").run(("docker", "network", "rm", name)).ok

    bed.do("host1", f"docker network create -d overlay --attachable {options} {name}")
    # Docker 20.10 needs a restart when an overlay's last container leaves a host. A deployment sees to that.
    bed.deployed = None
    bed.undo.insert(0, lambda: wait_for(removed, 60, f"the removal of {name}"))


def run_check(bed, status=0, **settings):
    inventory = bed.write("check.yml", bed.wanted() | {"check": settings})
    ran = bed.fab("check", "--json", str(bed.folder / "check.json"), inventory=inventory)
    assert ran.status == status, ran
    report = json.loads((bed.folder / "check.json").read_text())
    assert ran.out.splitlines()[-1] == report["summary"]
    assert report["healthy"] is (status == 0)
    return report


def list_findings(report, name):
    return [(finding["host"], finding["seen"]) for finding in report["findings"] if finding["check"] == name]


@pytest.fixture
def fleet(deployed):
    """A web server with a published port on each host."""
    deployed.undo += [lambda name=host.name: deployed.do(name, REMOVE_CONTAINERS) for host in deployed.hosts]
    with ThreadPoolExecutor() as pool:
        options = {n: f"--name web{n} {make_unused_address_options()} -p 8080:80" for n in (1, 2, 3)}
        list(pool.map(lambda n: run_container(deployed, f"host{n}", options[n], HTTPD), options))
    return deployed


@on_both
def test_check_passes_on_deliberately_restricted_containers_without_disturbing_them(fleet):
    create_overlay_network(fleet, "inner", "--internal --subnet 10.214.0.0/24")
    for host in ("host1", "host3"):
        run_container(fleet, host, f"--name inner-{host} --network inner")
    once = run_container(
        fleet, "host1", "--name once --network overweave -p 127.0.0.1:8081:81", "nc -l -p 81"
    )
    run_container(fleet, "host1", "--network container:web1")
    run_container(fleet, "host2", "--network overweave -p 8082:82")
    run_container(fleet, "host2", "--name paused --network overweave -p 8083:80", HTTPD)
    fleet.do("host2", "docker pause paused")
    run_container(fleet, "host3", "--name bridged -p 8084:80", HTTPD)
    fleet.do("host3", "docker network connect overweave bridged")
    allowed = ("-i lo", "-p tcp --dport 80", "-m conntrack --ctstate ESTABLISHED")
    for rule in (*(f"-A INPUT {match} -j ACCEPT" for match in allowed), "-P INPUT DROP"):
        fleet.do("host3", wrap_in_container_netns("web3", f"iptables {rule}"))
    closed = "DOCKER-USER -i eth0 -p tcp --dport 80 -j DROP"
    fleet.do("host1", f"iptables -I {closed}")
    fleet.undo.append(lambda: fleet.do("host1", f"iptables -D {closed}"))

    report = run_check(fleet)

    assert report["containers"] == 11
    assert report["probes"]["egress"] == {"passed": 9, "failed": 0, "accepted": 0}
    assert [kind for kind, counts in report["probes"].items() if counts["passed"] < 9] == ["policy"]
    assert list_findings(report, "probes.skipped") == [("host2", "paused was not probed: it is paused")]
    ((host, seen),) = list_findings(report, "ports.remote")
    assert (host, seen.partition(":")[0]) == ("host1", "port 8080 of web1 is closed to host3")
    assert "DOCKER-USER" in seen
    # nc ends with its first connection.
    assert fleet.do("host1", f"docker inspect -f {{{{.State.Status}}}} {once}") == "running\n"
    assert [fleet.do(f"host{n}", f"docker logs web{n} 2>&1") for n in (1, 2, 3)] == ["", "", ""]


@on_current
def test_check_locates_unexplained_failures_and_passes_once_inventory_accepts_them(fleet):
    rule = "INPUT -i eth0 -p tcp -j DROP"
    fleet.do("host2", wrap_in_container_netns("web2", f"iptables -I {rule}"))
    fleet.do("host3", wrap_in_container_netns("web3", "ip route del default"))

    failures = {one["check"]: one for one in run_check(fleet, 1)["failures"]}

    assert {name: one["where"] for name, one in failures.items()} == {
        "peers.reach": "from and to web2 (host2)",
        "egress.fleet": "from web3 (host3)",
        "ports.local": "on host3",
    }
    assert failures["peers.reach"]["last_hop"].endswith("was last seen entering eth0 in web2 (host2)")
    assert failures["peers.reach"]["differences"][0] == f"only in web2 (host2): iptables filter -A {rule}"
    assert failures["egress.fleet"]["differences"][0].startswith("missing in web3 (host3): route default")

    assert failures["peers.reach"]["cause"]["seen"].startswith(f"in web2, `-A {rule}`")
    assert failures["egress.fleet"]["cause"]["seen"].startswith("in web3, the missing default route")

    accept = [
        {"finding": "peers", "containers": "web[2]", "reason": "quarantine"},
        {"finding": "egress.fleet", "hosts": ["host3"]},
        {"finding": "ports", "hosts": "host3"},
        {"finding": "names"},
    ]
    accepted = run_check(fleet, accept=accept)["accepted"]
    assert [bool(one["probes"]) for one in accepted] == [True, True, True, False]


@on_current
def test_check_names_the_retired_name_server_that_an_engine_still_asks(deployed):
    retired, current = (deployed.lab.host(name).address for name in ("host2", "host3"))
    original = shlex.quote(deployed.do("host1", "cat /etc/resolv.conf"))
    deployed.do("host3", f"systemd-run -q --collect --unit t-dns python3 -c {shlex.quote(routed.RESOLVER)}")
    deployed.undo.append(lambda: deployed.do("host3", "systemctl stop t-dns"))
    deployed.undo.append(
        lambda: deployed.do("host1", f"printf %s {original} > /etc/resolv.conf; {REMOVE_CONTAINERS}")
    )
    deployed.do("host1", f"echo nameserver {retired} > /etc/resolv.conf")
    run_container(deployed, "host1", f"--name early {make_unused_address_options()}")
    deployed.do("host1", f"echo nameserver {current} > /etc/resolv.conf")
    # The anchor has the name servers from before this test.
    accept = [{"finding": "egress.names", "containers": "overweave-*"}]

    report = run_check(deployed, 1, accept=accept)

    (failure,) = report["failures"]
    assert f"outside names to {retired}, but the host now uses {current}" in failure["cause"]["seen"]
    for host, command in remedies.list_fixes(report):
        remedies.run_fix(deployed, host, command)
    run_check(deployed, accept=accept)


@on_current
def test_check_names_a_small_mtu_that_a_kernel_has_for_the_path_to_another_host(deployed):
    # Newer kernels tell a container that MTU, and its probes then fit. These containers don't listen.
    in_each = "docker ps -q | xargs docker inspect -f {{.State.Pid}} | xargs -I@ nsenter -n -t @ sysctl -w"
    deployed.do("host2", f"{in_each} net.ipv4.ip_no_pmtu_disc=2")
    deployed.undo.append(lambda: deployed.do("host2", f"{in_each} net.ipv4.ip_no_pmtu_disc=0"))
    route = f"{deployed.lab.host('host1').address} dev eth0"
    deployed.do("host2", f"ip route add {route} mtu 1100")
    deployed.undo.append(lambda: deployed.do("host2", f"ip route delete {route}"))
    causes = [failure["cause"] for failure in run_check(deployed, 1)["failures"]]
    assert {(cause["host"], cause["seen"].partition(" in the kernel")[0]) for cause in causes} == {
        ("host2", "the path to host1 has MTU 1100")
    }


@pytest.mark.long
@on_current
def test_check_passes_while_containers_are_started_and_removed(fleet):
    stop = threading.Event()

    def churn(host):
        while not stop.is_set():
            name = run_container(fleet, host, f"{make_unused_address_options()} -p 80", HTTPD)
            fleet.do(host, f"docker restart {name}; docker rm -f {name}")

    with ThreadPoolExecutor() as pool:
        churning = [pool.submit(churn, host.name) for host in fleet.hosts]
        try:
            for _ in range(8):
                run_check(fleet)
        finally:
            stop.set()
        for future in churning:
            future.result()


@pytest.mark.long
@on_current
def test_check_resolves_and_probes_inventory_egress_targets(fleet):
    outside = fleet.lab.host("host1").address
    assert run_check(fleet, egress=[f"{outside}:22", outside, "web1:80"])["probes"]["egress"]["passed"] == 24
    (failure, *others) = run_check(fleet, 1, egress=f"{outside}:7")["failures"]
    assert {one["check"] for one in (failure, *others)} == {"egress.target"}
    assert failure["probes"][0]["problem"] == f"a reset from {outside}:7, which its host can't reach either"


@pytest.mark.long
@on_current
def test_check_passes_with_still_starting_swarm_task_and_drained_node(deployed):
    def tasks():
        listed = "docker ps -q --filter label=com.docker.swarm.task"
        return [len(deployed.do(host.name, listed).split()) for host in deployed.hosts]

    create = "docker service create -d --no-resolve-image --endpoint-mode dnsrr --network overweave"
    create += " --stop-signal KILL"
    waiting = "--health-cmd false --health-start-period 1h --health-interval 1s"
    deployed.undo.append(lambda: deployed.do("host1", "docker node update --availability active host3"))
    deployed.undo.append(lambda: wait_for(lambda: tasks() == [0, 0, 0], 60, "the end of the tasks"))
    deployed.undo.append(lambda: deployed.do("host1", "docker service rm good waiting"))
    deployed.do("host1", "docker node update --availability drain host3")
    for name, options in (("good", ""), ("waiting", waiting)):
        deployed.do("host1", f"{create} --mode global --name {name} {options} {deployed.image} {HTTPD}")
    wait_for(lambda: tasks() == [2, 2, 0], 90, "two tasks on each active node")
    report = run_check(deployed)
    assert report["containers"] >= 6
    assert list_findings(report, "swarm.availability") == [("host3", "its node is set to drain")]


@pytest.mark.long
@on_current
def test_check_fails_when_stopped_engine_prevents_probing(deployed):
    host = deployed.lab.host("host3")
    deployed.undo.append(lambda: faults.start_engine(host))
    deployed.do("host3", "systemctl stop docker.socket docker")
    report = run_check(deployed, 1)
    assert list_findings(report, "probes.unmeasured") == [
        ("host3", "its containers were not probed: its engine is down")
    ]
    assert report["probes"]["peers"]["passed"] == 2
