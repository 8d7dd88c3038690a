"""The program that measures paths, for real: two or three namespaces of this machine on one wire."""

from __future__ import annotations

import contextlib
import shutil
import signal

import pytest
from tests.kernel.spaces import ONE, PREFIX, THREE, TWO, Space, must

from overweave.agent.pairs import BYE, DONE, READY, UNDERLAY
from overweave.core.parallel import Cancel
from overweave.core.waiting import SystemClock
from overweave.lab.waiting import wait_for
from overweave.remote.agent import NO_PYTHON, Program
from overweave.remote.facts.between.measure import measure
from overweave.remote.facts.between.paths import Listen
from overweave.remote.facts.between.report import Port, Report

pytestmark = pytest.mark.kernel

TCP, UDP = Port("tcp", 7946), Port("udp", 7946)
GOSSIP = (Listen(TCP, frozenset({"dockerd"})), Listen(UDP, frozenset({"dockerd"})))


@pytest.fixture
def measured(spaces):
    def run(*, mtu=1500, vxlan=4789, listens=GOSSIP, more=None, addresses=None, segments=False):
        cancel = Cancel()
        listening = dict.fromkeys(spaces, listens) | (more or {})
        addresses = addresses or {name: space.address for name, space in spaces.items()}
        clock = SystemClock(cancel)
        found = measure(
            spaces, addresses, listening, mtu=mtu, vxlan=vxlan, clock=clock, cancel=cancel, segments=segments
        )
        for name in addresses:
            spaces[name].process.wait(10)
        wait_for(
            lambda: not any(s.listening() for s in spaces.values()) or more, 10, "an end to all listeners"
        )
        return found

    return run


def bad(facts, mtu=1500):
    """What of a direction is not as it should be."""
    found = {}
    for direction, path in facts.paths.items():
        wrong = {str(port) for port, result in path.ports.items() if result != "ok"}
        for name, its, size in (("icmp", path.underlay, mtu), ("vxlan", path.vxlan, mtu - path.overhead)):
            if its is None or not its.arrived:
                wrong.add(name)
            elif its.largest != size:
                wrong.add(f"{name} {its.largest}")
        if wrong:
            found[direction] = wrong
    return found


def test_all_is_well(measured):
    facts = measured()
    assert len(facts.paths) == 6
    assert bad(facts) == {}
    for path in facts.paths.values():
        assert set(path.ports) == {TCP, UDP}
        for its in (path.underlay, path.vxlan):
            assert (its.sent, its.arrived, its.error) == (10, 10, "")
            assert 0 < its.milliseconds < 1000


def test_hosts_at_ipv6_addresses_are_measured_alike(spaces, measured):
    addresses = {name: space.add_ipv6() for name, space in spaces.items()}
    drop = ("INPUT", "-s", addresses[ONE], "-p", "udp", "--dport", "7946", "-j", "DROP")
    spaces[TWO].do("ip6tables", "-A", *drop)
    tunnel = (Listen(TCP), Listen(UDP, heard=True))
    with spaces[THREE].run("python3", "-c", HOLD, addresses[THREE], "7946") as holder:
        assert holder.stdout.readline() == "1\n"
        try:
            facts = measured(addresses=addresses, listens=tunnel, more={ONE: tunnel})
        finally:
            holder.kill()
    assert len(facts.paths) == 6
    assert bad(facts) == {(ONE, TWO): {"UDP 7946"}}
    assert {path.vxlan.largest for path in facts.paths.values()} == {1430}


def test_a_single_host_is_enough(spaces, measured):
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
def test_what_is_dropped_one_way_is_missing_one_way(spaces, measured, rule, expected):
    spaces[TWO].do("iptables", "-A", "INPUT", "-s", spaces[ONE].address, *rule, "-j", "DROP")
    assert bad(measured()) == {(ONE, TWO): {expected}}


def test_a_connection_that_loses_its_syns_gets_a_second_try(spaces, measured):
    rule = ("INPUT", "-s", spaces[ONE].address, "-p", "tcp", "--syn", "--dport", "7946")
    spaces[TWO].do("iptables", "-A", *rule, "-m", "quota", "--quota", "150", "-j", "DROP")
    assert bad(measured()) == {}
    assert spaces[TWO].do("iptables", "-vnL", "INPUT").splitlines()[-1].split()[0] == "2"


def test_frames_go_to_the_port_that_the_overlay_is_to_have(spaces, measured):
    rule = ("INPUT", "-s", spaces[ONE].address, "-p", "udp", "--dport", "4790", "-j", "DROP")
    spaces[TWO].do("iptables", "-A", *rule)
    found = measured(vxlan=4790)
    assert (bad(found), found.vxlan) == ({(ONE, TWO): {"vxlan"}}, 4790)
    assert bad(measured()) == {}


def test_how_a_port_is_closed_is_reported(spaces, measured):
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


def test_connections_stall_where_large_segments_get_lost_in_either_direction(spaces, measured):
    large = ("-p", "tcp", "-m", "length", "--length", "1401:")
    spaces[TWO].do("iptables", "-A", "INPUT", "-s", spaces[ONE].address, *large, "-j", "DROP")
    facts = measured(segments=True)
    assert bad(facts) == {}
    assert {pair for pair, path in facts.paths.items() if path.stalls} == {(ONE, TWO), (TWO, ONE)}


def test_the_largest_packet_that_passes_whole(spaces, measured):
    must("ip", "-n", f"{PREFIX}0", "link", "set", "port2", "mtu", "1420")
    facts = measured()
    # A wire lets 4 bytes more pass, for the tag of a VLAN.
    assert 1420 <= facts.paths[TWO, ONE].underlay.largest <= 1424
    assert 1420 <= facts.paths[TWO, ONE].vxlan.largest + 50 <= 1424
    assert facts.paths[ONE, THREE].underlay.largest == 1500
    assert bad(measured(mtu=1400), mtu=1400) == {}


def test_jumbo_frames(spaces, measured):
    for n, space in enumerate(spaces.values(), 1):
        must("ip", "-n", f"{PREFIX}0", "link", "set", f"port{n}", "mtu", "9000")
        must("ip", "-n", space.name, "link", "set", "eth0", "mtu", "9000")
    assert bad(measured(mtu=9000), mtu=9000) == {}


SERVE = """\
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


def test_an_owner_of_a_port_answers_for_itself_and_a_stranger_is_named(spaces, measured):
    with spaces[TWO].run("python3", "-c", SERVE, spaces[TWO].address) as engine:
        assert engine.stdout.readline() == "up\n"
        try:
            facts = measured(more={ONE: GOSSIP})
            strangers = measured(
                more={name: (Listen(TCP, frozenset({"consul"})), Listen(UDP)) for name in spaces}
            )
        finally:
            engine.kill()
        pings = engine.stdout.read().split()
    assert bad(facts) == {}
    assert facts.paths[ONE, TWO].ports == {TCP: "ok", UDP: "ok"}
    assert [(t.port, t.errno, t.process) for t in facts.ends[TWO].taken] == [
        (TCP, "EADDRINUSE", "dockerd"),
        (UDP, "EADDRINUSE", "dockerd"),
    ]
    # As memberlist reads it: type 0, and a map of SeqNo and of the name of the node that is meant, none.
    assert set(pings) == {b"\x00\x82\xa5SeqNo\x01\xa4Node\xa0".hex()}
    assert strangers.paths[ONE, TWO].ports == {}
    assert [t.process for t in strangers.ends[TWO].taken] == ["dockerd", "dockerd"]


def test_a_kernels_own_vxlan_devices_share_the_port_and_another_socket_does_not(spaces, measured):
    spaces[ONE].do("ip", "link", "add", "vx0", "up", "type", "vxlan", "id", "256", "dstport", "4789",
                   "local", spaces[ONE].address)  # fmt: skip
    assert bad(measured(more={ONE: GOSSIP})) == {}
    with spaces[TWO].run("python3", "-c", HOLD, spaces[TWO].address, "4789") as holder:
        assert holder.stdout.readline() == "1\n"
        try:
            facts = measured(more={ONE: GOSSIP})
        finally:
            holder.kill()
    assert "Address already in use" in facts.ends[TWO].no_vxlan
    assert facts.ends[ONE].no_vxlan == ""
    assert [d for d, path in facts.paths.items() if path.vxlan] == [(ONE, THREE), (THREE, ONE)]
    assert bad(facts) == {d: {"vxlan"} for d in facts.paths if TWO in d}


HOLD = """\
import signal, socket, sys
udp = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
udp.bind((sys.argv[1], int(sys.argv[2])))
print(1, flush=True)
signal.pause()
"""


def without(tmp_path, *missing):
    """A PATH of what the program needs, without some."""
    for name in {"sh", "python3", "ip", "bridge", "ss", "cat"} - {*missing}:
        (tmp_path / name).symlink_to(shutil.which(name, path=Space.path))
    return str(tmp_path)


def test_a_host_without_python_does_not_keep_the_others_from_it(spaces, measured, tmp_path):
    spaces[TWO].path = without(tmp_path, "python3")
    facts = measured()
    assert facts.ends[TWO].lost == NO_PYTHON
    assert set(facts.paths) == {(ONE, THREE), (THREE, ONE)}
    assert bad(facts) == {}


def test_a_host_without_namespaces_measures_the_rest(spaces, measured, tmp_path):
    spaces[TWO].path = without(tmp_path, "python3")
    limited = (
        f"{shutil.which('setpriv')} --bounding-set -sys_admin {shutil.which('python3', path=Space.path)}"
    )
    (tmp_path / "python3").write_text(f'#!/bin/sh\nexec {limited} "$@"\n')
    (tmp_path / "python3").chmod(0o755)
    facts = measured()
    assert facts.ends[TWO].no_vxlan == "namespace: Operation not permitted"
    assert bad(facts) == {d: {"vxlan"} for d in facts.paths if TWO in d}


def test_what_comes_for_a_port_counts_although_another_process_has_it(spaces, measured):
    """As for that of a tunnel that runs already."""
    tunnel = (Listen(UDP, heard=True),)
    with spaces[TWO].run("python3", "-c", SERVE, spaces[TWO].address) as engine:
        assert engine.stdout.readline() == "up\n"
        try:
            facts = measured(listens=tunnel, more={ONE: tunnel})
        finally:
            engine.kill()
    assert {path.ports[UDP] for path in facts.paths.values()} == {"ok"}
    spaces[THREE].do("iptables", "-A", "INPUT", "-p", "udp", "--dport", "7946", "-j", "DROP")
    facts = measured(listens=tunnel)
    assert {d for d, path in facts.paths.items() if path.ports[UDP] != "ok"} == {(ONE, THREE), (TWO, THREE)}


def test_a_host_without_ss_can_not_say_whose_a_port_is(spaces, measured, tmp_path):
    spaces[TWO].path = without(tmp_path, "ss")
    with spaces[TWO].run("python3", "-c", SERVE, spaces[TWO].address) as engine:
        assert engine.stdout.readline() == "up\n"
        try:
            facts = measured(more={ONE: GOSSIP})
        finally:
            engine.kill()
    assert [t.process for t in facts.ends[TWO].taken] == ["", ""]


def order(agent, *lines, until):
    cancel = Cancel()
    agent.tell(lines)
    assert agent.listen(lambda report: until in report.stages, 20, SystemClock(cancel), cancel)


def prepared(space, number=0, seconds=60):
    """An agent that has a listener and its device."""
    arguments = number, space.address, 1500, 16_000_001, 4789, 1450
    agent = Program(space, "pairs", "ab" * 8, arguments, Report(), seconds=seconds)
    order(agent, f"listen tcp 7946 {space.address} 0", "prepare", until=READY)
    assert len(space.listening()) == 2
    return agent


@pytest.mark.parametrize("end", ["its input ends", "it is killed", "its time is over"])
def test_nothing_is_left_when_it_ends_without_a_word(spaces, end):
    """A machine that dies leaves the connection open for a long while. One listener is the device's."""
    with contextlib.closing(prepared(spaces[ONE], seconds=5 if end == "its time is over" else 60)) as agent:
        if end == "its input ends":
            agent.close()
        elif end == "it is killed":
            spaces[ONE].process.kill()
        spaces[ONE].process.wait(15)
        wait_for(lambda: not spaces[ONE].listening(), 10, "the end of the listeners")


def test_a_host_that_is_too_busy_to_read_loses_no_echoes_of_a_large_fleet(spaces):
    sender, busy = prepared(spaces[ONE], 0), prepared(spaces[TWO], 1)
    with contextlib.closing(sender), contextlib.closing(busy):
        spaces[TWO].process.send_signal(signal.SIGSTOP)
        try:
            order(sender, *(f"peer {n} {spaces[TWO].address}" for n in range(1, 400)), "go", until=DONE)
        finally:
            spaces[TWO].process.send_signal(signal.SIGCONT)
        order(busy, "end", until=BYE)
    assert busy.report.arrived[UNDERLAY, 0][0] == sender.report.pinged[UNDERLAY, 1][0] >= 10
