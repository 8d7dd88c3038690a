"""`doctor` reports exactly the right finding for each fault of an overlay in use, and `repair` fixes it
safely.

Each host runs one app container. A fault counts as repaired when the apps reach each other.
"""

from __future__ import annotations

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest
from tests.lab.bed import CONSUL_CURL
from tests.lab.outcome import load_json_report, make_directed_pairs
from tests.lab.overlays import enter_overlay
from tests.lab.slot import NET

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

HOSTS = ("host1", "host2", "host3")
NOTHING_TO_DO = "nothing to do\nhealthy: "
DEFINE_INSIDE = f'inside() {{ {enter_overlay()} "$@"; }};'


@pytest.fixture(scope="module")
def fresh_engines(bed):
    """Restart all engines, because the peer state that earlier tests left in them would mislead."""
    bed.make_deployed()
    # The store's host last: without it an engine takes its time to stop, and leaves its anchor's endpoint.
    for name in reversed(HOSTS):
        bed.do(name, "systemctl reset-failed docker docker.socket; systemctl restart docker")
    bed.fab("repair", "--yes")
    yield
    # What the engines remember of these tests would mislead those that come behind.
    bed.make_clean()


@pytest.fixture
def healthy(fresh_engines, deployed):
    """A proven overlay without a fault."""
    run_for_errors(deployed, "repair", "--yes")
    assert run_for_errors(deployed, "doctor") == (0, {})
    yield deployed
    deployed.mend()
    remove_all_apps(deployed)
    deployed.deployed = deployed.state()


def run_for_errors(bed, *words):
    """Run doctor or repair; return its exit status and the checks that fail in the end, by host."""
    status, checks, _ = run_with_report(bed, *words)
    return status, checks


def run_with_report(bed, *words):
    """Run doctor or repair; return its exit status, the failed checks by host, and the JSON report."""
    file = bed.folder / "doctor.json"
    file.unlink(missing_ok=True)
    ran = bed.fab(*words, "--json", str(file))
    if not file.exists():
        raise AssertionError(ran)
    data = load_json_report(file)
    last = data["findings"] if data["kind"] == "doctor" else data["after"]
    return ran.status, group_errors_by_host(last), data


def group_errors_by_host(findings):
    """Return the names of the checks with errors, by host.

    Info findings are left out because journal messages persist. Warnings are left out because engines
    themselves leave entries of removed containers (moby#52661).
    """
    checks = {}
    for finding in findings:
        if finding["severity"] == "error":
            checks.setdefault(finding["host"], []).append(finding["check"])
    return {host: sorted(names) for host, names in checks.items()}


def start_app(bed, name, *options):
    image = bed.wanted()["images"]["probe"]
    run = f"docker run -d --name app-{name} {' '.join(options)} --network overweave {image} sleep 9999"
    bed.do(name, run)


def start_all_apps(bed, subnet):
    """Start an app on each host. Each test uses new addresses, because engines remember old ones
    (moby#52661)."""
    with ThreadPoolExecutor(len(HOSTS)) as pool:
        options = [f"--ip {subnet}.{name[-1]}" for name in HOSTS]
        list(pool.map(start_app, [bed] * len(HOSTS), HOSTS, options))


def remove_all_apps(bed):
    for name in HOSTS:
        bed.do(name, "docker ps -aq --filter name=^app- | xargs -r docker rm -f")


def read_app_addresses(bed, name):
    """Return the IP address and the MAC of a host's app."""
    with closing(bed.at(name)) as engine:
        endpoint = engine.inspect_container(f"app-{name}")["NetworkSettings"]["Networks"]["overweave"]
    return endpoint["IPAddress"], endpoint["MacAddress"]


def find_reachable_pairs(bed, hosts=HOSTS):
    """Return the directed pairs of hosts where the first host's app reaches the second's."""
    addresses = {name: read_app_addresses(bed, name)[0] for name in hosts}

    def pings(pair):
        source, target = pair
        ping = f"docker exec app-{source} ping -q -c 3 -W 1 {addresses[target]}"
        return bed.lab.host(source).run(("sh", "-c", f"{ping} | grep -q ' [123] packets received'")).ok

    pairs = sorted(make_directed_pairs(*hosts))
    with ThreadPoolExecutor(len(pairs)) as pool:
        return {
            pair for pair, is_reachable in zip(pairs, pool.map(pings, pairs), strict=True) if is_reachable
        }


@contextmanager
def assert_no_restarts(bed, hosts=HOSTS):
    """Assert that no engine and no running container restarts during the block."""

    def running(name):
        pid = bed.do(name, "systemctl show -p MainPID --value docker.service")
        with closing(bed.at(name)) as engine:
            states = {c["Id"]: engine.inspect_container(c["Id"])["State"] for c in engine.containers()}
        return pid, {id_: state["StartedAt"] for id_, state in states.items()}

    before = {name: running(name) for name in hosts}
    yield
    for name, (pid, started) in before.items():
        now = running(name)
        assert now[0] == pid
        assert started.items() <= now[1].items()


def repair_and_verify(bed, *words):
    """Run a repair that must fix all errors and a second that must do nothing; return the first report."""
    status, after, data = run_with_report(bed, "repair", *words)
    assert (status, after) == (0, {}), data
    assert data["changed"] is True
    assert_nothing_to_repair(bed, *(word for word in words if word != "--yes"))
    return data


def assert_nothing_to_repair(bed, *words):
    again = bed.fab("repair", *words)
    assert again.status == 0, again
    assert again.out.startswith(NOTHING_TO_DO), again


def test_repair_gives_new_address_to_container_with_duplicate_ip(healthy):
    """As after the store was put back from an older copy: it holds addresses free that are in use."""
    mask = "http://127.0.0.1:8500/v1/kv/docker/network/v1.0/ipam/default/data/GlobalDefault/10.211.0.0/16/"
    start_app(healthy, "host1")
    healthy.do("host1", f"{CONSUL_CURL} '{mask}?raw' > /tmp/mask")
    start_app(healthy, "host2")
    healthy.do("host1", f"{CONSUL_CURL} -X PUT --data-binary @/tmp/mask '{mask}' && rm /tmp/mask")
    status, checks, data = run_with_report(healthy, "doctor")
    assert (status, checks) == (1, {"": ["addresses.free"]}), data
    start_app(healthy, "host3")
    shared = read_app_addresses(healthy, "host2")[0]
    assert read_app_addresses(healthy, "host3")[0] == shared
    status, checks, data = run_with_report(healthy, "doctor")
    assert (status, checks) == (1, {"": ["endpoints.duplicate"]}), data
    assert data["findings"][0]["seen"] == (
        f"{shared} on overweave is the address of app-host2 on host2 and app-host3 on host3"
    )
    unasked = healthy.fab("repair")
    assert (unasked.status, unasked.said) == (
        2,
        "overweave: These lose their connections for a moment: app-host3 on host3. Nobody is there to ask.\n"
        "  -> add --yes to go on without asking",
    )
    with assert_no_restarts(healthy):
        repair_and_verify(healthy, "--yes")
        assert read_app_addresses(healthy, "host2")[0] == shared
        assert read_app_addresses(healthy, "host3")[0] != shared
        assert find_reachable_pairs(healthy) == make_directed_pairs(*HOSTS)


def filter_host3_gossip(bed, flag, *protocols):
    """Block (-I) or unblock (-D) the gossip of host3.

    The rules drop incoming packets, because an engine draws no conclusion from a failure to send.
    """
    address = bed.lab.host("host3").address
    for protocol in protocols:
        rule = f"-p {protocol} --dport 7946 -j DROP"
        bed.do("host3", f"iptables {flag} INPUT -i eth0 {rule}")
        for name in ("host1", "host2"):
            bed.do(name, f"iptables {flag} INPUT -s {address} {rule}")


def split_gossip(bed):
    """Cut host3 off the gossip, and wait until each side considers the other dead.

    Return the monotonic time from which neither side contacts the other. For 30 s an engine still gossips to
    dead members, and they would answer (memberlist, GossipToTheDeadTime).
    """
    filter_host3_gossip(bed, "-I", "tcp", "udp")
    bed.undo.append(lambda: filter_host3_gossip(bed, "-D", "tcp"))
    bed.undo.append(lambda: filter_host3_gossip(bed, "-D", "udp"))

    def is_split():
        bed.fab("status", "--json", str(bed.folder / "status.json"))
        return [host["sees"] for host in load_json_report(bed.folder / "status.json")["hosts"]] == [1, 1, 0]

    wait_for(is_split, 120, "two islands")
    return time.monotonic() + 31


def has_only_firewall_errors(checks):
    """Return whether there are errors, and all of them are about firewall input rules."""
    return {check for found in checks.values() for check in found} == {"firewall.input"}


def test_repair_heals_gossip_split_without_restarts(healthy):
    """TCP stays closed until they are healed: every 30 s, an engine itself calls one that it holds for dead
    (serf, ReconnectInterval), and where that comes first there is nothing to heal."""
    given_up = split_gossip(healthy)
    start_all_apps(healthy, "10.211.10")
    assert find_reachable_pairs(healthy) == make_directed_pairs("host1", "host2")
    status, checks, data = run_with_report(healthy, "doctor")
    assert (status, checks.pop("")) == (1, ["gossip.islands"]), data
    # And the rules that have split it.
    assert has_only_firewall_errors(checks), data
    assert "the gossip is split: host1, host2 | host3" in [found["seen"] for found in data["findings"]]
    wait_for(lambda: time.monotonic() > given_up, 60, "the end of all hope")
    healthy.undo.pop()()
    with assert_no_restarts(healthy):
        status, checks, data = run_with_report(healthy, "repair")
        assert (status, has_only_firewall_errors(checks)) == (1, True), data
        assert find_reachable_pairs(healthy) == make_directed_pairs(*HOSTS)
    healthy.mend()
    assert data["islands"] == [["host1", "host2"], ["host3"]]
    assert list(dict.fromkeys(stage["title"] for stage in data["stages"])) == ["gossip", "rows"]
    assert_nothing_to_repair(healthy)


def test_wrong_fdb_and_neighbour_entries_are_reported_and_repaired(healthy):
    start_all_apps(healthy, "10.211.20")
    (a1, m1), (a2, m2), (_, m3) = (read_app_addresses(healthy, name) for name in HOSTS)
    healthy.do(
        "host1", f"{DEFINE_INSIDE} inside bridge fdb replace {m2} dev vxlan0 dst {NET}.13 self permanent"
    )
    healthy.do("host2", f"{DEFINE_INSIDE} inside bridge fdb del {m3} dev vxlan0 dst {NET}.13 self")
    healthy.do("host3", f"{DEFINE_INSIDE} inside ip neigh replace {a1} lladdr {m2} dev vxlan0 nud permanent")
    healthy.do(
        "host3",
        f"{DEFINE_INSIDE} "
        "inside ip neigh replace 10.211.9.9 lladdr 02:42:0a:d3:09:09 dev vxlan0 nud permanent\n"
        f"inside bridge fdb replace 02:42:0a:d3:09:09 dev vxlan0 dst {NET}.11 self permanent",
    )
    status, checks, data = run_with_report(healthy, "doctor")
    assert (status, checks) == (
        1,
        {"host1": ["rows.vtep"], "host2": ["rows.forwarding"], "host3": ["rows.mac"]},
    ), data
    assert (
        f"neighbour and FDB entries for 10.211.9.9 to {NET}.11 on overweave, which no container has"
        in str(data)
    )
    assert [finding["seen"] for finding in data["findings"] if finding["severity"] == "error"] == [
        f"the FDB entry for app-host2 on host2 ({a2} on overweave) leads to {NET}.13, not to {NET}.12",
        f"no FDB entry for app-host3 on host3 ({read_app_addresses(healthy, 'host3')[0]} on overweave)",
        f"the neighbour entry for app-host1 on host1 ({a1} on overweave) has the MAC {m2}, not {m1}",
    ]
    assert "in this order: FDB and neighbour entries\n" in healthy.fab("repair", "--dry-run").ok().out
    # Only these: what a container has learned from a wrong neighbour row it keeps for up to a minute.
    assert find_reachable_pairs(healthy, ("host1", "host2")) == set()
    with assert_no_restarts(healthy):
        repair_and_verify(healthy)
        assert find_reachable_pairs(healthy) == make_directed_pairs(*HOSTS)


def test_repair_with_gone_option_removes_dead_hosts_endpoints_and_frees_their_names(healthy):
    start_all_apps(healthy, "10.211.30")
    host3 = healthy.lab.host("host3")
    address = read_app_addresses(healthy, "host3")[0]
    healthy.undo.append(lambda: faults.power_on(host3))
    faults.power_off(host3)
    rest = ("-H", "host1,host2")
    status, checks, data = run_with_report(healthy, "doctor", *rest)
    assert (status, checks) == (0, {}), data
    assert "2 endpoints of " in str(data["findings"])

    def stale():
        status, checks, _ = run_with_report(healthy, "doctor", *rest)
        return (status, checks) == (1, {"": ["endpoints.stale", "endpoints.stale"]})

    wait_for(stale, 60, "the end of what host3 has registered")
    image = healthy.wanted()["images"]["probe"]
    taken = healthy.lab.host("host2").run(
        ("docker", "run", "--rm", "--name", "app-host3", "--network", "overweave", image, "true")
    )
    assert "endpoint with name app-host3 already exists in network overweave" in taken.output
    with assert_no_restarts(healthy, ("host1", "host2")):
        unsaid = healthy.fab("repair", "--yes", *rest)
        assert unsaid.status == 1, unsaid
        assert stale()
        gone = f"{NET}.13"
        repair_and_verify(healthy, *rest, "--gone", gone)
        run = f"docker run -d --name app-host3 --network overweave --ip %s {image} sleep 9999"
        healthy.do("host2", f"{run % address} && docker rm -f app-host3")
        # Engines remember where the old one was (moby#52661): one with another address is there at once.
        healthy.do("host2", run % "10.211.30.9")
        pinged = healthy.lab.host("host1").run(("docker", "exec", "app-host1", "ping", "-c3", "10.211.30.9"))
        assert pinged.ok, pinged
    healthy.do("host2", "docker rm -f app-host3")
    healthy.mend()
    healthy.do(
        "host3",
        "systemctl stop docker.socket docker; rm /var/lib/docker/network/files/local-kv.db\n"
        "systemctl start docker",
    )
    wait_for(lambda: run_for_errors(healthy, "repair", "--yes") == (0, {}), 60, "host3 back in the network")


def test_repair_removes_stale_vxlan_device_so_containers_can_join(healthy):
    """An engine leaves it in the host's own namespace when it dies between making and moving it. One that
    meets it fails with it, and then goes on failing: it has to restart."""
    start_app(healthy, "host1", "--ip 10.211.40.1")
    vni = healthy.vni()
    left = f"ip link add vx-{vni:06x}-left type vxlan id {vni} dstport 4789"
    anchor = "overweave-anchor-overweave-host2"
    no_anchor = f"docker update --restart no {anchor}; systemctl stop docker.socket docker"
    # systemd takes so many starts in so short a time for an engine that can't run.
    begin = f"{left}; systemctl reset-failed docker docker.socket; systemctl start docker"
    healthy.do("host2", f"{no_anchor}; {begin}")
    status, checks, data = run_with_report(healthy, "doctor")
    assert (status, checks) == (1, {"host2": ["vxlan.left"]}), data
    with assert_no_restarts(healthy):
        repair_and_verify(healthy)
        start_app(healthy, "host2", "--ip 10.211.40.2")
        assert find_reachable_pairs(healthy, ("host1", "host2")) == make_directed_pairs("host1", "host2")
    healthy.do("host2", f"docker update --restart always {anchor}; systemctl stop docker.socket docker")
    healthy.do("host2", begin)
    status, checks, data = run_with_report(healthy, "doctor")
    assert (status, checks) == (1, {"host2": ["vxlan.left", "vxlan.namespace"]}), data
    assert "another vxlan device had the VNI and port of a network" in str(data["findings"])
    unasked = healthy.fab("repair")
    assert (unasked.status, unasked.said) == (
        2,
        "overweave: Next: restart the engine on host2. Nobody is there to ask.\n"
        "  -> add --yes to go on without asking",
    )
    # What needs no question is done.
    assert run_for_errors(healthy, "doctor") == (1, {"host2": ["vxlan.namespace"]})
    # One that no policy starts, and that stops with the engine, runs again afterwards.
    healthy.do("host2", f"docker run -d --name app-plain {healthy.wanted()['images']['probe']} sleep 10000")
    with assert_no_restarts(healthy, ("host1", "host3")):
        repair_and_verify(healthy, "--yes")
    assert "app-plain" in healthy.do("host2", "docker ps --format '{{.Names}}'")
    healthy.do("host2", "docker start app-host2")
    assert find_reachable_pairs(healthy, ("host1", "host2")) == make_directed_pairs("host1", "host2")


def test_doctor_reports_no_errors_during_container_churn(healthy):
    """Doctor looks while containers start and stop on every host."""
    stop = threading.Event()
    image = healthy.wanted()["images"]["probe"]

    def churn(name):
        for number in itertools.count(1):
            if stop.is_set():
                return
            address = f"10.211.5{name[-1]}.{number}"
            run = f"docker run -d --rm --name app-{name}-{number} --network overweave --ip {address} {image}"
            healthy.do(name, f"{run} sleep 9999 && docker kill app-{name}-{number}")

    with ThreadPoolExecutor(len(HOSTS)) as pool:
        futures = [pool.submit(churn, name) for name in HOSTS]
        try:
            results = [run_for_errors(healthy, "doctor") for _ in range(3)]
        finally:
            stop.set()
        for future in futures:
            future.result()
    assert results == [(0, {})] * 3
