"""The agent that measures paths, run in two or three network namespaces on one bridge."""

from __future__ import annotations

import contextlib
import shutil
import signal

import pytest
from tests.kernel.spaces import ONE, PREFIX, THREE, TWO, NamespaceHost, run_checked

from overweave.agent.probe.pairs import BYE, DONE, READY, UNDERLAY
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.lab.waiting import wait_for
from overweave.remote.agent import NO_PYTHON, AgentProgram
from overweave.remote.facts.between.measure import measure_host_pairs
from overweave.remote.facts.between.paths import PortListener
from overweave.remote.facts.between.report import PairsAgentReport, Port

pytestmark = pytest.mark.kernel

TCP, UDP = Port("tcp", 7946), Port("udp", 7946)
GOSSIP = (PortListener(TCP, frozenset({"dockerd"})), PortListener(UDP, frozenset({"dockerd"})))


@pytest.fixture
def measured(spaces):
    def run(*, mtu=1500, vxlan=4789, listens=GOSSIP, more=None, addresses=None, segments=False):
        cancel = CancelFlag()
        listening = dict.fromkeys(spaces, listens) | (more or {})
        addresses = addresses or {name: space.address for name, space in spaces.items()}
        clock = SystemClock(cancel)
        found = measure_host_pairs(
            spaces, addresses, listening, mtu=mtu, vxlan=vxlan, clock=clock, cancel=cancel, segments=segments
        )
        for name in addresses:
            spaces[name].process.wait(10)
        wait_for(
            lambda: not any(s.listening() for s in spaces.values()) or more, 10, "an end to all listeners"
        )
        return found

    return run


def find_path_failures(facts, mtu=1500):
    """Return the failed measurements of each direction that has any."""
    found = {}
    for direction, path in facts.paths.items():
        wrong = {str(port) for port, result in path.ports.items() if result != "ok"}
        for name, echoes, size in (("icmp", path.underlay, mtu), ("vxlan", path.vxlan, mtu - path.overhead)):
            if echoes is None or not echoes.arrived:
                wrong.add(name)
            elif echoes.largest != size:
                wrong.add(f"{name} {echoes.largest}")
        if wrong:
            found[direction] = wrong
    return found


def test_healthy_network_passes_all_path_measurements(measured):
    facts = measured()
    assert len(facts.paths) == 6
    assert find_path_failures(facts) == {}
    for path in facts.paths.values():
        assert set(path.ports) == {TCP, UDP}
        for echoes in (path.underlay, path.vxlan):
            assert (echoes.sent, echoes.arrived, echoes.error) == (10, 10, "")
            assert 0 < echoes.milliseconds < 1000


def test_paths_are_measured_over_ipv6(spaces, measured):
    addresses = {name: space.add_ipv6() for name, space in spaces.items()}
    drop = ("INPUT", "-s", addresses[ONE], "-p", "udp", "--dport", "7946", "-j", "DROP")
    spaces[TWO].do("ip6tables", "-A", *drop)
    tunnel = (PortListener(TCP), PortListener(UDP, heard=True))
    with spaces[THREE].run("python3", "-c", HOLD_UDP_PORT_SCRIPT, addresses[THREE], "7946") as holder:
        assert holder.stdout.readline() == "1\n"
        try:
            facts = measured(addresses=addresses, listens=tunnel, more={ONE: tunnel})
        finally:
            holder.kill()
    assert len(facts.paths) == 6
    assert find_path_failures(facts) == {(ONE, TWO): {"UDP 7946"}}
    assert {path.vxlan.largest for path in facts.paths.values()} == {1430}


@pytest.mark.parametrize("tool", ["iptables", "ip6tables"])
def test_port_of_encrypted_gossip_is_measured_without_a_datagram_for_its_owner(spaces, measured, tool):
    addresses = {name: s.add_ipv6() if tool == "ip6tables" else s.address for name, s in spaces.items()}
    gossip, target = (PortListener(UDP, frozenset({"python3"}), ping=False),), spaces[THREE]
    target.do(tool, "-A", "INPUT", "-s", addresses[ONE], "-p", "udp", "--dport", "7946", "-j", "DROP")

    def measure_queued_bytes():
        facts = measured(addresses=addresses, listens=gossip, more={ONE: gossip})
        assert find_path_failures(facts) == {(ONE, THREE): {"UDP 7946"}}
        assert facts.paths[TWO, THREE].ports == {UDP: "ok"}
        return int(target.do("ss", "-Hlnu", "sport = :7946").split()[1])

    with target.run("python3", "-c", HOLD_UDP_PORT_SCRIPT, addresses[THREE], "7946") as holder:
        assert holder.stdout.readline() == "1\n"
        try:
            assert measure_queued_bytes() == 0
            # A stateful firewall lets only the ordinary probe pass.
            target.do(tool, "-A", "INPUT", "-m", "conntrack", "--ctstate", "INVALID", "-j", "DROP")
            assert measure_queued_bytes() > 0
        finally:
            holder.kill()


def test_single_host_gives_no_paths_and_no_errors(spaces, measured):
    facts = measured(addresses={ONE: spaces[ONE].address})
    assert (facts.paths, facts.ends[ONE].lost, facts.ends[ONE].no_vxlan) == ({}, "", "")


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        (("-p", "udp", "--dport", "4789"), "vxlan"),
        (("-p", "udp", "--dport", "7946"), "UDP 7946"),
        (("-p", "tcp", "--dport", "7946"), "TCP 7946"),
        (("-p", "icmp", "--icmp-type", "echo-request"), "icmp"),
    ],
)
def test_dropped_traffic_fails_only_affected_direction(spaces, measured, rule, expected):
    spaces[TWO].do("iptables", "-A", "INPUT", "-s", spaces[ONE].address, *rule, "-j", "DROP")
    assert find_path_failures(measured()) == {(ONE, TWO): {expected}}


def test_connection_is_retried_after_lost_syns(spaces, measured):
    rule = ("INPUT", "-s", spaces[ONE].address, "-p", "tcp", "--syn", "--dport", "7946")
    spaces[TWO].do("iptables", "-A", *rule, "-m", "quota", "--quota", "150", "-j", "DROP")
    assert find_path_failures(measured()) == {}
    assert spaces[TWO].do("iptables", "-vnL", "INPUT").splitlines()[-1].split()[0] == "2"


def test_vxlan_probe_uses_configured_port(spaces, measured):
    rule = ("INPUT", "-s", spaces[ONE].address, "-p", "udp", "--dport", "4790", "-j", "DROP")
    spaces[TWO].do("iptables", "-A", *rule)
    found = measured(vxlan=4790)
    assert (find_path_failures(found), found.vxlan) == ({(ONE, TWO): {"vxlan"}}, 4790)
    assert find_path_failures(measured()) == {}


def test_blocked_port_is_reported_with_errno(spaces, measured):
    def reject(space, protocol, how):
        rule = ("INPUT", "-s", spaces[ONE].address, "-p", protocol, "--dport", "7946")
        space.do("iptables", "-A", *rule, "-j", "REJECT", "--reject-with", how)

    reject(spaces[TWO], "tcp", "tcp-reset")
    reject(spaces[TWO], "udp", "icmp-port-unreachable")
    reject(spaces[THREE], "tcp", "icmp-admin-prohibited")
    rule = ("OUTPUT", "-d", spaces[TWO].address, "-p", "udp", "--dport", "7946", "-j", "DROP")
    spaces[THREE].do("iptables", "-A", *rule)
    paths = measured().paths
    assert paths[ONE, TWO].ports == {TCP: "ECONNREFUSED", UDP: "ECONNREFUSED"}
    assert paths[ONE, THREE].ports == {TCP: "EHOSTUNREACH", UDP: "ok"}
    assert paths[THREE, TWO].ports == {TCP: "ok", UDP: "EPERM"}


def test_loss_of_large_tcp_segments_one_way_is_reported_as_stall_in_both_directions(spaces, measured):
    large = ("-p", "tcp", "-m", "length", "--length", "1401:")
    spaces[TWO].do("iptables", "-A", "INPUT", "-s", spaces[ONE].address, *large, "-j", "DROP")
    facts = measured(segments=True)
    assert find_path_failures(facts) == {}
    assert {pair for pair, path in facts.paths.items() if path.stalls} == {(ONE, TWO), (TWO, ONE)}


def test_largest_packet_size_matches_path_mtu(spaces, measured):
    run_checked("ip", "-n", f"{PREFIX}0", "link", "set", "port2", "mtu", "1420")
    facts = measured()
    # A wire lets 4 bytes more pass, for the tag of a VLAN.
    assert 1420 <= facts.paths[TWO, ONE].underlay.largest <= 1424
    assert 1420 <= facts.paths[TWO, ONE].vxlan.largest + 50 <= 1424
    assert facts.paths[ONE, THREE].underlay.largest == 1500
    assert find_path_failures(measured(mtu=1400), mtu=1400) == {}


def test_jumbo_frames_pass_at_mtu_9000(spaces, measured):
    for n, space in enumerate(spaces.values(), 1):
        run_checked("ip", "-n", f"{PREFIX}0", "link", "set", f"port{n}", "mtu", "9000")
        run_checked("ip", "-n", space.name, "link", "set", "eth0", "mtu", "9000")
    assert find_path_failures(measured(mtu=9000), mtu=9000) == {}


FAKE_DOCKERD_SCRIPT = """\
import socket, sys
from pathlib import Path
Path("/proc/self/comm").write_text("dockerd")
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind((sys.argv[1], 7946))
tcp = socket.socket()
tcp.bind((sys.argv[1], 7946))
tcp.listen()
print("up", flush=True)
while True:
    data, who = udp.recvfrom(2048)
    print(data.hex(), flush=True)
    udp.sendto(b"\\x02\\x81\\xa5SeqNo\\x01", who)
"""


def test_busy_port_is_probed_only_if_held_by_the_expected_process(spaces, measured):
    with spaces[TWO].run("python3", "-c", FAKE_DOCKERD_SCRIPT, spaces[TWO].address) as engine:
        assert engine.stdout.readline() == "up\n"
        try:
            facts = measured(more={ONE: GOSSIP})
            strangers = measured(
                more={name: (PortListener(TCP, frozenset({"consul"})), PortListener(UDP)) for name in spaces}
            )
        finally:
            engine.kill()
        pings = engine.stdout.read().split()
    assert find_path_failures(facts) == {}
    assert facts.paths[ONE, TWO].ports == {TCP: "ok", UDP: "ok"}
    assert [(t.port, t.errno, t.process) for t in facts.ends[TWO].taken] == [
        (TCP, "EADDRINUSE", "dockerd"),
        (UDP, "EADDRINUSE", "dockerd"),
    ]
    # As memberlist reads it: type 0, and a map of SeqNo and of the name of the node that is meant, none.
    assert set(pings) == {b"\x00\x82\xa5SeqNo\x01\xa4Node\xa0".hex()}
    assert strangers.paths[ONE, TWO].ports == {}
    assert [t.process for t in strangers.ends[TWO].taken] == ["dockerd", "dockerd"]


def test_vxlan_probe_works_if_a_vxlan_device_holds_its_port_but_not_if_a_socket_does(spaces, measured):
    spaces[ONE].do("ip", "link", "add", "vx0", "up", "type", "vxlan", "id", "256", "dstport", "4789",
                   "local", spaces[ONE].address)  # fmt: skip
    assert find_path_failures(measured(more={ONE: GOSSIP})) == {}
    with spaces[TWO].run("python3", "-c", HOLD_UDP_PORT_SCRIPT, spaces[TWO].address, "4789") as holder:
        assert holder.stdout.readline() == "1\n"
        try:
            facts = measured(more={ONE: GOSSIP})
        finally:
            holder.kill()
    assert "Address already in use" in facts.ends[TWO].no_vxlan
    assert facts.ends[ONE].no_vxlan == ""
    assert [d for d, path in facts.paths.items() if path.vxlan] == [(ONE, THREE), (THREE, ONE)]
    assert find_path_failures(facts) == {d: {"vxlan"} for d in facts.paths if TWO in d}


HOLD_UDP_PORT_SCRIPT = """\
import signal, socket, sys
udp = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
udp.bind((sys.argv[1], int(sys.argv[2])))
print(1, flush=True)
signal.pause()
"""


def make_path_without(tmp_path, *missing):
    """Return a PATH with the programs that the agent needs, except ``missing``."""
    for name in {"sh", "python3", "ip", "bridge", "ss", "cat"} - {*missing}:
        (tmp_path / name).symlink_to(shutil.which(name, path=NamespaceHost.path))
    return str(tmp_path)


def test_host_without_python_does_not_block_other_pairs(spaces, measured, tmp_path):
    spaces[TWO].path = make_path_without(tmp_path, "python3")
    facts = measured()
    assert facts.ends[TWO].lost == NO_PYTHON
    assert set(facts.paths) == {(ONE, THREE), (THREE, ONE)}
    assert find_path_failures(facts) == {}


def test_host_that_cannot_create_namespaces_skips_only_the_vxlan_probe(spaces, measured, tmp_path):
    spaces[TWO].path = make_path_without(tmp_path, "python3")
    python = shutil.which("python3", path=NamespaceHost.path)
    limited = f"{shutil.which('setpriv')} --bounding-set -sys_admin {python}"
    (tmp_path / "python3").write_text(f'#!/bin/sh\nexec {limited} "$@"\n')
    (tmp_path / "python3").chmod(0o755)
    facts = measured()
    assert facts.ends[TWO].no_vxlan == "namespace: Operation not permitted"
    assert find_path_failures(facts) == {d: {"vxlan"} for d in facts.paths if TWO in d}


def test_udp_arrival_is_detected_on_port_held_by_other_process(spaces, measured):
    """The port of a tunnel that is already running is such a case."""
    tunnel = (PortListener(UDP, heard=True),)
    with spaces[TWO].run("python3", "-c", FAKE_DOCKERD_SCRIPT, spaces[TWO].address) as engine:
        assert engine.stdout.readline() == "up\n"
        try:
            facts = measured(listens=tunnel, more={ONE: tunnel})
        finally:
            engine.kill()
    assert {path.ports[UDP] for path in facts.paths.values()} == {"ok"}
    spaces[THREE].do("iptables", "-A", "INPUT", "-p", "udp", "--dport", "7946", "-j", "DROP")
    facts = measured(listens=tunnel)
    assert {d for d, path in facts.paths.items() if path.ports[UDP] != "ok"} == {(ONE, THREE), (TWO, THREE)}


def test_port_owner_is_unknown_without_ss(spaces, measured, tmp_path):
    spaces[TWO].path = make_path_without(tmp_path, "ss")
    with spaces[TWO].run("python3", "-c", FAKE_DOCKERD_SCRIPT, spaces[TWO].address) as engine:
        assert engine.stdout.readline() == "up\n"
        try:
            facts = measured(more={ONE: GOSSIP})
        finally:
            engine.kill()
    assert [t.process for t in facts.ends[TWO].taken] == ["", ""]


def send_and_await_stage(agent, *lines, until):
    cancel = CancelFlag()
    agent.send_lines(lines)
    assert agent.listen(lambda report: until in report.stages, 20, SystemClock(cancel), cancel)


def start_prepared_agent(space, number=0, seconds=60):
    """Start an agent, and wait until it has a listener and its VXLAN device."""
    arguments = number, space.address, 1500, 16_000_001, 4789, 1450
    agent = AgentProgram(space, "pairs", "ab" * 8, arguments, PairsAgentReport(), seconds=seconds)
    send_and_await_stage(agent, f"listen tcp 7946 {space.address} 0", "prepare", until=READY)
    assert len(space.listening()) == 2
    return agent


@pytest.mark.parametrize("end", ["its input ends", "it is killed", "its time is over"])
def test_abrupt_agent_exit_leaves_no_listeners(spaces, end):
    """A machine that dies leaves the connection open for a long while. One listener is the device's."""
    with contextlib.closing(
        start_prepared_agent(spaces[ONE], seconds=5 if end == "its time is over" else 60)
    ) as agent:
        if end == "its input ends":
            agent.close()
        elif end == "it is killed":
            spaces[ONE].process.kill()
        spaces[ONE].process.wait(15)
        wait_for(lambda: not spaces[ONE].listening(), 10, "the end of the listeners")


def test_paused_agent_counts_received_pings_after_a_burst_for_hundreds_of_peers(spaces):
    sender, busy = start_prepared_agent(spaces[ONE], 0), start_prepared_agent(spaces[TWO], 1)
    with contextlib.closing(sender), contextlib.closing(busy):
        spaces[TWO].process.send_signal(signal.SIGSTOP)
        try:
            send_and_await_stage(
                sender, *(f"peer {n} {spaces[TWO].address}" for n in range(1, 400)), "go", until=DONE
            )
        finally:
            spaces[TWO].process.send_signal(signal.SIGCONT)
        send_and_await_stage(busy, "end", until=BYE)
    assert busy.report.arrived[UNDERLAY, 0][0] == sender.report.pinged[UNDERLAY, 1][0] >= 10
