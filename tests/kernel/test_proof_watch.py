"""The agent that watches for cleartext packets, run in network namespaces that stand for hosts."""

from __future__ import annotations

import contextlib

import pytest
from tests.kernel.spaces import ONE, TWO

from overweave.checks.proof.cleartext_capture import ExpectedEncryption, capture_cleartext
from overweave.checks.proof.matrix import EncryptionTraffic
from overweave.core.parallel import CancelFlag
from overweave.core.waiting import SystemClock

pytestmark = pytest.mark.kernel

# An Ethernet frame with an IPv4 packet: TCP from 10.0.1.2 to 10.0.1.3, port 80.
FRAME = "02420a00010302420a00010208004500002800004000400600000a0001020a0001039c400050" + "00" * 16
ARP = "ffffffffffff02420a0001020806000108000604000102420a0001020a0001020000000000000a000103"
GOSSIP_PING = "0081a55365714e6f01"
"""A memberlist ping, as engines with a cluster store send it."""


def make_vxlan_packet(vni, frame=FRAME):
    return f"08000000{vni:06x}00{frame}"


SEND = """
import socket, sys
to, port, source_port, data = sys.argv[1:]
esp = port == "esp"
sock = socket.socket(type=socket.SOCK_RAW, proto=50) if esp else socket.socket(type=socket.SOCK_DGRAM)
sock.bind(("", int(source_port)))
sock.sendto(bytes.fromhex(data), (to, 0 if esp else int(port)))
"""


def send_packet(spaces, source, target, port, data, from_port=0):
    spaces[source].do("python3", "-ISc", SEND, spaces[target].address, str(port), str(from_port), data)


@contextlib.contextmanager
def capture_traffic(spaces, vnis=(4097,), **more):
    """Yield a dict that is filled, when the block ends, with the traffic between the first two namespaces, by
    sender."""
    cancel = CancelFlag()
    readers = {name: spaces[name] for name in (ONE, TWO)}
    encryption = ExpectedEncryption({name: (spaces[name].address,) for name in readers}, **more)
    seen = {}
    clock = SystemClock(cancel)
    with capture_cleartext(readers, encryption, vnis, seconds=30, clock=clock, cancel=cancel) as stop:
        yield seen
        seen.update(stop())
    for reader in readers.values():
        reader.process.wait(10)


def test_capture_counts_ipsec_packets_as_encrypted_and_ignores_unrelated_traffic(spaces):
    with capture_traffic(spaces) as seen:
        for _ in range(3):
            send_packet(spaces, ONE, TWO, "esp", "00" * 40)
        send_packet(spaces, TWO, ONE, "esp", "00" * 40)
        send_packet(spaces, ONE, TWO, 4789, make_vxlan_packet(4098))
        send_packet(spaces, ONE, TWO, 4788, make_vxlan_packet(4097))
        # What an engine of a swarm sends: a version, and then nothing that anybody could read.
        send_packet(spaces, ONE, TWO, 7946, "0182a5" + "f3" * 30)
    assert seen == {ONE: EncryptionTraffic(0, 3), TWO: EncryptionTraffic(0, 1)}


def test_cleartext_packets_are_counted_and_described(spaces):
    with capture_traffic(spaces) as seen:
        for _ in range(2):
            send_packet(spaces, ONE, TWO, 4789, make_vxlan_packet(4097))
        send_packet(spaces, ONE, TWO, 4789, make_vxlan_packet(4097, ARP))
        send_packet(spaces, ONE, TWO, 7946, GOSSIP_PING)
        send_packet(spaces, ONE, TWO, 4789, "08")
        send_packet(spaces, TWO, ONE, "esp", "00" * 40)
    assert seen[ONE].clear == 4
    assert set(seen[ONE].seen) == {
        f"VXLAN to {TWO}, VNI 4097: 10.0.1.2 -> 10.0.1.3, TCP port 80",
        f"VXLAN to {TWO}, VNI 4097: 10.0.1.2 asks who has 10.0.1.3 (ARP)",
        f"gossip to {TWO}: a ping",
    }
    assert seen[TWO] == EncryptionTraffic(0, 1)


def test_vxlan_bypassing_tunnel_counts_as_cleartext(spaces):
    with capture_traffic(spaces, tunnel=51820, interface="overweave0") as seen:
        send_packet(spaces, ONE, TWO, 51820, "04000000" + "00" * 28, from_port=51820)
        send_packet(spaces, ONE, TWO, 51820, "01000000" + "00" * 28, from_port=51820)
        send_packet(spaces, TWO, ONE, 4789, make_vxlan_packet(300))
    assert seen[ONE] == EncryptionTraffic(0, 1)
    assert (seen[TWO].clear, seen[TWO].encrypted) == (1, 0)


def test_later_ip_fragment_is_not_mistaken_for_vxlan(spaces):
    with capture_traffic(spaces, tunnel=51820, interface="overweave0") as seen:
        send_packet(spaces, ONE, TWO, 51820, "04000000" + f"{4789:04x}" * 800, from_port=51820)
    assert seen[ONE] == EncryptionTraffic(0, 1)


def test_packet_crossing_two_interfaces_counts_once(spaces):
    sender = spaces[ONE]
    sender.do("ip", "link", "add", "br0", "up", "type", "bridge")
    sender.do("ip", "address", "flush", "dev", "eth0")
    sender.do("ip", "link", "set", "eth0", "master", "br0")
    sender.do("ip", "address", "add", f"{sender.address}/24", "dev", "br0")
    with capture_traffic(spaces) as seen:
        send_packet(spaces, ONE, TWO, "esp", "00" * 40)
    assert seen[ONE] == EncryptionTraffic(0, 1)


def test_capture_skips_host_without_python(spaces, tmp_path):
    for tool in ("sh", "cat", "nsenter"):
        (tmp_path / tool).symlink_to(f"/usr/bin/{tool}")
    spaces[TWO].path = str(tmp_path)
    with capture_traffic(spaces) as seen:
        send_packet(spaces, ONE, TWO, "esp", "00" * 40)
    assert seen == {ONE: EncryptionTraffic(0, 1)}
