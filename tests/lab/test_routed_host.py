"""A routed network with IPv6, a policy and monitors, on hosts whose firewall, links and /run others change.

host1 has nft 0.9.8, host2 1.0.6, and host3 1.1.2 or later. Only the engine of host3 writes ip6tables rules.
"""

from __future__ import annotations

import json
import shlex
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from tests.lab import policies, routed, swarms
from tests.lab.bed import GREEN, NOTHING_TO_DO
from tests.lab.policies import inside, python, serve, wrong
from tests.lab.routed import address, resolves

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
AGENT = "overweave-routed"
CHECK = "sh /var/lib/overweave/routed/start.sh check"
RANGE = "10.211.0.0/16"
POLICY = [
    {
        "to": {"label": "role=db"},
        "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/81", "tcp/443", "tcp/8000-8100"]}],
    }
]
BEFORE_THE_NEXT_LOOK = 15
"""Seconds. An agent that hears of no change looks at the kernel after 30."""
# Sends from one socket until it gets an answer.
PERSISTENT_CLIENT = """\
import select, socket, sys
sock = socket.socket(type=socket.SOCK_DGRAM)
while not select.select([sock], [], [], 0.05)[0]:
    sock.sendto(b"!", (sys.argv[1], 81))
    open("/run/t-sent", "w").close()
open("/run/t-answered", "w").close()
"""
# Connects again and again until it is told to stop, and fails if a single SYN is lost.
EAGER_CLIENT = """\
import os, socket, sys, time
while not os.path.exists("/run/t-enough"):
    with socket.socket() as sock:
        sock.settimeout(10)
        sock.connect((sys.argv[1], 81))
        assert sock.recv(1) == b"!"
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104)[100:] == bytes(4), "it sent twice"
    open("/run/t-sent", "w").close()
    time.sleep(0.002)
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with routed.hosts(tmp_path_factory.mktemp("host"), ("20.10-consul", "20.10-etcd", "28")) as bed:
        assert GREEN in policies.deploy(bed, POLICY, "--ipv6", "--monitor").ok().out
        yield bed


@pytest.fixture
def fleet(lab):
    yield lab
    lab.mend()
    for host in lab.hosts:
        lab.do(host.name, "systemctl stop 't-*'; docker ps -aq -f name=^t- | xargs -r docker rm -f")
        lab.do(host.name, f"rm -f /run/t-*; systemctl start {AGENT}")


def run(bed, host, name, options=""):
    """Start a container, and return its address."""
    swarms.run(bed, host, name, f"--network overweave {options}")
    return address(bed, host, name)


def wait_for_file(bed, host, path):
    wait_for(lambda: bed.lab.host(host).run(("test", "-e", path)).ok, 30, f"{path} on {host}")


def wait_for_repair(bed, host, what):
    wait_for(lambda: not bed.do(host, CHECK).strip(), BEFORE_THE_NEXT_LOOK, f"the repair of {what}")


def wait_for_monitor(bed, host, *, has_agent_error):
    def is_so():
        metrics = bed.do(host, "curl -s 127.0.0.1:9789/metrics")
        if has_agent_error:
            return 'check="monitor.agent"' in metrics and f'healthy{{host="{host}"}} 0' in metrics
        return "monitor.agent" not in metrics

    wait_for(is_so, 60, f"the verdict of the monitor on {host}")


def read_errors(bed, host):
    return json.loads(bed.do(host, f"cat /run/{AGENT}/state.json"))["errors"]


def said(ran):
    return " ".join(f"{ran.out} {ran.err}".split())


@pytest.mark.parametrize(("host", "tools"), [("host2", ["iptables"]), ("host3", ["iptables", "ip6tables"])])
def test_docker_user_applies_before_and_after_an_engine_restart_and_a_boot(fleet, host, tools):
    run(fleet, "host1", "t-client")
    run(fleet, host, "t-server", "--restart always")
    for tool in tools:
        fleet.undo.append(partial(fleet.do, host, f"{tool} -F DOCKER-USER"))

    def assert_only_port_82_is_blocked():
        wait_for(lambda: fleet.do(host, "docker ps -q -f name=t-server"), 60, "the server")
        for tool in tools:
            rule = "DOCKER-USER -p tcp --dport 82 -j DROP"
            fleet.do(host, f"{tool} -C {rule} || {tool} -I {rule}")
        fleet.do(host, "systemctl stop 't-*'")
        serve(fleet, host, "t-server")
        ends = [address(fleet, host, "t-server", key) for key in ("IPAddress", "GlobalIPv6Address")]
        targets = [(end, "tcp", port, port == 81) for end in ends[: len(tools)] for port in (81, 82)]
        assert wrong(fleet, "host1", "t-client", targets) == []

    assert_only_port_82_is_blocked()
    # As after a firewall's reload: the agent writes its rule while the engine's are there.
    fleet.do(host, "; ".join(f"{tool} -D FORWARD -j {AGENT}" for tool in tools))
    wait_for_repair(fleet, host, "FORWARD")
    assert_only_port_82_is_blocked()
    fleet.do(host, "systemctl restart docker")
    assert_only_port_82_is_blocked()
    fleet.do(host, "sync")
    faults.power_off(fleet.lab.host(host), hard=True)
    faults.power_on(fleet.lab.host(host))
    assert_only_port_82_is_blocked()


def test_the_rules_of_an_earlier_version_are_moved_without_a_lost_packet(fleet):
    run(fleet, "host1", "t-client")
    server = run(fleet, "host2", "t-server")
    serve(fleet, "host2", "t-server")
    assert wrong(fleet, "host1", "t-client", [(server, "tcp", 81, True)]) == []
    accept = f"-m comment --comment {AGENT} -j ACCEPT"
    fleet.do(
        "host2",
        f"""systemctl stop {AGENT}
        iptables -I FORWARD -s {RANGE} -d {RANGE} {accept}
        iptables -I INPUT -i ow-bridge -p udp --dport 5354 {accept}
        iptables -D FORWARD -j {AGENT}; iptables -F {AGENT}; iptables -X {AGENT}""",
    )
    with ThreadPoolExecutor() as pool:
        client = pool.submit(fleet.do, "host1", inside("t-client") + python(EAGER_CLIENT, server))
        try:
            wait_for_file(fleet, "host1", "/run/t-sent")
            fleet.do("host2", f"systemctl start {AGENT}")
            rules = fleet.do("host2", "iptables -S")
            fleet.do("host2", f"iptables -I FORWARD -j {AGENT}")
            wait_for(lambda: fleet.do("host2", "iptables -S") == rules, BEFORE_THE_NEXT_LOOK, "the order")
        finally:
            fleet.do("host1", "touch /run/t-enough")
        client.result()
    assert f"-A FORWARD -j DOCKER-USER\n-A FORWARD -j {AGENT}\n" in rules
    assert f"--comment {AGENT}" not in rules


def test_a_new_bridge_avoids_the_range_also_after_an_upgrade(fleet):
    fleet.do("host3", f"systemctl stop {AGENT}; ip route replace unreachable {RANGE} proto 87")
    fleet.do("host3", f"systemctl start {AGENT}")
    assert fleet.do("host3", f"ip route show {RANGE}").split()[-2:] == ["scope", "link"]
    assert len(fleet.do("host3", f"ip route show {RANGE}").splitlines()) == 1
    pools = [{"base": base, "size": 24} for base in (RANGE, "10.212.0.0/16")]
    settings = "/etc/docker/daemon.json"
    before = fleet.do("host3", f"cat {settings} 2> /dev/null || echo {{}}")

    def restart_engine_with(text):
        fleet.do("host3", f"echo {shlex.quote(text.strip())} > {settings}; systemctl restart docker")

    fleet.undo.append(lambda: restart_engine_with(before))
    restart_engine_with(json.dumps(json.loads(before) | {"default-address-pools": pools}))
    inspect = "docker network inspect -f '{{(index .IPAM.Config 0).Subnet}}' t-local"
    subnet = fleet.do("host3", f"docker network create t-local >&2; {inspect}; docker network rm t-local >&2")
    assert subnet.startswith("10.212.")


def test_the_agent_hears_of_changes_to_links_entries_and_ipsec_policies(fleet):
    harms = (
        "ip link delete ow-vxlan",
        "ip link set ow-vxlan address 02:11:22:33:44:55",
        "ip xfrm policy flush",
        f"ip xfrm policy update src 0.0.0.0/0 dst {RANGE} dir fwd action allow priority 20312",
        "ip neigh flush dev ow-vxlan nud permanent",
        "ip -6 route flush proto 87",
    )
    for number, harm in enumerate(harms):
        host = fleet.hosts[number % 3].name
        state = "ip xfrm policy | sort; ip -6 route | sort; ip neigh show dev ow-vxlan | sort"
        state += "; cat /sys/class/net/ow-vxlan/address"
        before = fleet.do(host, state)
        fleet.do(host, harm)
        wait_for_repair(fleet, host, harm)
        assert fleet.do(host, state) == before, harm
    assert GREEN in fleet.fab("validate-overlay").ok().out


def test_a_flow_that_began_without_the_masquerade_recovers(fleet):
    run(fleet, "host3", "t-client")
    serve(fleet, "host2")
    fleet.do("host3", f"systemctl stop {AGENT}; nft delete table inet overweave_routed")
    client = inside("t-client") + python(PERSISTENT_CLIENT, fleet.hosts[1].address)
    fleet.do("host3", f"systemd-run --quiet --collect --unit t-client {client}")
    wait_for_file(fleet, "host3", "/run/t-sent")
    fleet.do("host3", f"test ! -e /run/t-answered; systemctl start {AGENT}")
    wait_for_file(fleet, "host3", "/run/t-answered")


def test_the_agent_works_and_reports_while_run_is_full(fleet):
    db = run(fleet, "host3", "t-db", "--label role=db")
    serve(fleet, "host3", "t-db")
    size, used = fleet.do("host3", "df --output=size,used /run | tail -n 1").split()
    make_room = f"systemctl stop 't-fill*'; rm -f /run/t-filler; mount -o remount,size={size}k /run"
    fleet.undo.append(lambda: fleet.do("host3", make_room))
    # It also takes whatever becomes free later.
    fill = "while :; do cat /dev/zero >> /run/t-filler 2> /dev/null; sleep 0.1; done"
    shrink = f"mount -o remount,size={int(used) + 1024}k /run"
    fleet.do("host3", f"{shrink}; systemd-run --quiet --collect --unit t-fill sh -c '{fill}'")
    wait_for(lambda: fleet.do("host3", "stat -f -c %a /run") == "0\n", 30, "a full /run")
    fleet.do("host3", f"nft delete table inet overweave_routed; systemctl restart {AGENT}")
    agent = f"systemctl show -p MainPID,NRestarts {AGENT}"
    before = fleet.do("host3", agent)

    web = run(fleet, "host1", "t-web", "--label role=web")
    run(fleet, "host1", "t-stranger")
    resolves(fleet, "host3", "t-web", [web])
    assert wrong(fleet, "host1", "t-web", [(db, "tcp", 81, True), (db, "tcp", 82, False)]) == []
    assert wrong(fleet, "host1", "t-stranger", [(db, "tcp", 81, False)]) == []
    wait_for_monitor(fleet, "host3", has_agent_error=True)
    for task in ("doctor", "check"):
        ran = fleet.fab(task)
        assert ran.status == 1, ran
        assert "host3: /run is full" in said(ran)
        assert f"its agent reports: the agent can't write to /run/{AGENT}: /run is full" in said(ran)
    assert "/run is full" in fleet.deploy().said
    assert fleet.do("host3", agent) == before

    fleet.do("host3", make_room)
    wait_for_monitor(fleet, "host3", has_agent_error=False)
    fleet.fab("doctor").ok()


def test_a_crash_of_nft_is_reported_with_its_cause_until_it_is_over(fleet):
    def run_later_nft(command):
        """As a container does that has the host's network and its own nft."""
        spaces = (f"--mount=/proc/{fleet.hosts[2].pid}/ns/mnt", f"--net=/proc/{fleet.hosts[1].pid}/ns/net")
        fleet.machine("nsenter", *spaces, "/usr/sbin/nft", command)

    remove = "add table inet other; delete table inet other"
    fleet.undo.append(lambda: run_later_nft(remove))
    run_later_nft("add table inet other; add set inet other banned { type ipv4_addr; }")
    db = run(fleet, "host2", "t-db", "--label role=db")
    wait_for_monitor(fleet, "host2", has_agent_error=True)
    doctor = fleet.fab("doctor")
    assert doctor.status == 1
    assert "the policy can't be enforced: signal 11 (nft before 1.1.2 crashes" in said(doctor)
    assert "host2: nft 1.0.6 crashes on the host's ruleset" in said(fleet.fab("preflight"))

    run_later_nft(remove)
    wait_for(lambda: not read_errors(fleet, "host2"), 30, "the end of the error")
    run(fleet, "host1", "t-web", "--label role=web")
    serve(fleet, "host2", "t-db")
    assert wrong(fleet, "host1", "t-web", [(db, "tcp", 81, True)]) == []


def test_a_saved_ruleset_loads_again_or_preflight_warns(fleet):
    run(fleet, "host1", "t-web", "--label role=web")
    loads = {}
    for host in fleet.hosts:
        run(fleet, host.name, "t-db", "--label role=db")
        save = "nft list ruleset > /run/t-saved; grep -q 8000-8100 /run/t-saved"
        wait_for(lambda host=host, save=save: host.run(("sh", "-c", save)).ok, 30, "the ports of the policy")
        loads[host.name] = host.run(("unshare", "-n", "nft", "-f", "/run/t-saved")).ok
    assert loads == {"host1": False, "host2": True, "host3": True}
    ran = fleet.deploy().ok()
    (warning,) = (line for line in ran.err.splitlines() if "can't load what it lists" in line)
    assert "host1" in warning

    fleet.do("host3", "(echo flush ruleset; cat /run/t-saved) | nft -f -")
    wait_for_repair(fleet, "host3", "a reload")
    assert GREEN in fleet.fab("validate-overlay").ok().out
    assert fleet.deploy().ok().out == NOTHING_TO_DO


def test_preflight_names_a_python_without_ctypes_and_a_program_that_overwrites_marks(fleet):
    # From Python 3.12 on, as on host3, a program can enter namespaces without it.
    for host in ("host1", "host3"):
        folder = fleet.do(host, "python3 -c 'import ctypes; print(ctypes.__path__[0])'").strip()
        fleet.do(host, f"mv {folder} {folder}.away")
        fleet.undo.append(partial(fleet.do, host, f"mv {folder}.away {folder}"))
    chain = "chain premangle { type filter hook prerouting priority -150; }"
    fleet.do("host3", f"echo 'table ip wg-quick-wg0 {{ {chain}; }}' | nft -f -")
    fleet.undo.append(lambda: fleet.do("host3", "nft delete table ip wg-quick-wg0"))
    ran = fleet.fab("preflight")
    assert ran.status
    assert "host[1,3]: its Python lacks ctypes" in said(ran)
    assert "host3: wg-quick has a default route" in said(ran)
