"""SYN probes, and the pings and captures of a trace, for real: namespaces of this machine stand for hosts."""

from __future__ import annotations

import shutil
from types import SimpleNamespace

import pytest
from tests.kernel.spaces import ONE, THREE, TWO
from tests.kernel.test_proof_agent import add_drop_rule, run_in_background

from overweave.agent.probe.syn import CLOSED, OPEN
from overweave.checks.probing.syn_probes import Netns, SynProbe, SynRequest, send_probes
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock
from overweave.traffic.trace.capture import capture_packets
from overweave.traffic.trace.echo import NOT_SENT_MESSAGE, EchoCount, EchoResult, send_echoes
from overweave.traffic.trace.model import NamespaceRef
from overweave.traffic.trace.port import UDP, Port, PortCheck, probe_udp_port

pytestmark = pytest.mark.kernel

TOKEN = "0123456789abcdef"
OWN_NETNS = "/proc/self/ns/net"
SERVER = """\
import socket, struct
web = socket.create_server(("::", 80), family=socket.AF_INET6, dualstack_ipv6=True)
resolver = socket.create_server(("127.0.0.11", 53))
print("up", flush=True)
while True:
    client, _ = resolver.accept()
    query = client.recv(512)[2:]
    records = (b"\\xc0\\x0c" + struct.pack("!HHIH4B", 1, 1, 600, 4, 10, 0, 0, n) for n in range(100))
    answer = query[:2] + struct.pack("!5H", 0x8180, 1, 100, 0, 0) + query[12:] + b"".join(records)
    client.sendall(struct.pack("!H", len(answer)) + answer)
"""


@pytest.fixture
def session(spaces):
    cancel = CancelFlag()
    return SimpleNamespace(hosts=spaces, cancel=cancel, clock=SystemClock(cancel))


def hide_python(space, folder):
    for tool in ("sh", "cat", "nsenter"):
        (folder / tool).symlink_to(shutil.which(tool))
    space.path = str(folder)


@pytest.mark.parametrize("family", ["IPv4", "IPv6"])
def test_syn_probe_reports_port_state_and_receiving_namespace(spaces, session, family):
    source, target = spaces[ONE].address, spaces[TWO].address
    if family == "IPv6":
        source, target = "fd00:98::1", "fd00:98::2"
        for name, address in ((ONE, source), (TWO, target)):
            spaces[name].do("ip", "address", "add", f"{address}/64", "dev", "eth0", "nodad")
    firewall = "ip6tables" if family == "IPv6" else "iptables"
    spaces[TWO].do(firewall, "-A", "INPUT", "-p", "tcp", "--dport", "82", "-j", "DROP")
    tasks = {Netns(THREE, f"/run/netns/{name}"): name for name in (THREE, "gone", TWO)}
    request = SynRequest(probes={(target, 80): 250, (target, 81): 1, (target, 82): 1, ("fd00:99::1", 80): 1})
    with run_in_background(spaces[TWO], "python3", "-c", SERVER):
        done = send_probes(session, {Netns(ONE): request}, tasks)
        assert spaces[TWO].do("ss", "-Htn", "state", "established") == ""
    assert done.watched == {TWO, THREE}
    assert done.by_spot[Netns(ONE)].probes == {
        (target, 80): [SynProbe(OPEN, source, TWO, source)] * 250,
        (target, 81): [SynProbe(CLOSED, source, TWO, source)],
        (target, 82): [SynProbe()],
        ("fd00:99::1", 80): [SynProbe()],
    }


def test_dns_probe_returns_all_100_records_and_reports_hosts_without_python(spaces, session, tmp_path):
    hide_python(spaces[THREE], tmp_path)
    with run_in_background(spaces[ONE], "python3", "-c", SERVER):
        done = send_probes(session, {Netns(name): SynRequest(("tasks.web",)) for name in spaces}, {}).by_spot
    assert done[Netns(ONE)].names == {"tasks.web": {f"10.0.0.{n}" for n in range(100)}}
    assert done[Netns(TWO)].names == {"tasks.web": set()}
    assert done[Netns(THREE)].problem == "the host has no Python 3.8 or later: install python3"


@pytest.mark.parametrize(("port", "expected"), [(53, (True, CLOSED)), (54, (False, ""))])
def test_udp_probe_arrives_unless_firewalled(spaces, session, port, expected):
    add_drop_rule(spaces[TWO], "-p", "udp", "--dport", "54")
    check = PortCheck(Port(port, UDP), spaces[TWO].address)
    check = probe_udp_port(session, check, Netns(ONE), Netns(TWO), spaces[ONE].address)
    assert (check.arrives, check.answer) == expected


def ping(session, address, size=1500, sandbox=OWN_NETNS):
    host, clock, cancel = session.hosts[ONE], session.clock, session.cancel
    return send_echoes(host, sandbox, address, size=size, token=TOKEN, clock=clock, cancel=cancel)


def test_ping_reports_rejecting_host_and_oversized_packet(spaces, session):
    assert ping(session, spaces[TWO].address).all_sizes_answered
    large = ping(session, spaces[TWO].address, size=1501)
    assert (large.answered, large.all_sizes_answered, large.full.errno) == (True, False, "EMSGSIZE")
    spaces[TWO].do("iptables", "-A", "INPUT", "-j", "REJECT", "--reject-with", "icmp-admin-prohibited")
    refused = ping(session, spaces[TWO].address)
    assert (refused.small.sent, refused.small.answered) == (5, 0)
    assert refused.refusals == (f"{spaces[TWO].address} says: prohibited by a firewall",)


PING_STUB = """\
#!/bin/sh
case "$*" in *1472*) exit 1;; esac
echo "3 packets transmitted, 2 received, 33% packet loss, time 400ms"
echo "rtt min/avg/max/mdev = 0.060/0.070/0.084/0.010 ms"
"""
"""A stub with the output of Debian's ping, which this machine may lack."""


def test_icmp_probe_falls_back_to_ping_command_on_host_without_python(spaces, session, tmp_path):
    hide_python(spaces[ONE], tmp_path)
    assert ping(session, spaces[TWO].address).problem == "the host has neither Python nor ping"
    (tmp_path / "ping").write_text(PING_STUB)
    (tmp_path / "ping").chmod(0o755)
    assert ping(session, spaces[TWO].address) == EchoResult(EchoCount(3, 2, 0.06), EchoCount(0, 0), 1500)
    assert ping(session, spaces[TWO].address, sandbox="/gone").problem == NOT_SENT_MESSAGE


@pytest.mark.parametrize("vteps", [("10.98.8.1", "10.98.8.2"), ("fd00:98::1", "fd00:98::2")])
def test_capture_sees_plain_and_vxlan_encapsulated_pings(spaces, session, vteps):
    for n, (name, local, remote) in enumerate(((ONE, *vteps), (TWO, *vteps[::-1])), start=1):
        prefix = ("/64", "nodad") if ":" in local else ("/24",)
        spaces[name].do("ip", "address", "add", local + prefix[0], "dev", "eth0", *prefix[1:])
        vxlan = f"ip link add vx0 index 77 up type vxlan id 256 local {local} remote {remote} dstport 4789"
        spaces[name].do("sh", "-c", f"{vxlan} && ip address add 10.98.7.{n}/24 dev vx0")
    place, link = NamespaceRef(TWO, "own", "", 1), int(spaces[TWO].do("cat", "/sys/class/net/eth0/ifindex"))
    capture = capture_packets(
        spaces,
        (place,),
        lambda: ping(session, "10.98.7.2", size=1400),
        token=TOKEN,
        port=4789,
        clock=session.clock,
        cancel=session.cancel,
    )
    assert capture.failed == {}
    assert {(s.index, s.reply, s.length, s.ttl, s.outer) for s in capture.sights} == {
        (index, reply, length, 64, outer)
        for length in (84, 1400)
        for reply, ends in ((False, vteps), (True, vteps[::-1]))
        for index, outer in ((77, ""), (link, f"{' -> '.join(ends)}, VNI 256"))
    }
