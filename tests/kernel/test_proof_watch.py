"""The program that looks for packets in clear, for real: namespaces of this machine stand for hosts."""

from __future__ import annotations

import contextlib

import pytest
from tests.kernel.spaces import ONE, TWO

from overweave.core.parallel import Cancel
from overweave.core.waiting import SystemClock
from overweave.overlay.proof.matrix import Traffic
from overweave.overlay.proof.watch import Encryption, watching

pytestmark = pytest.mark.kernel

# An Ethernet frame with an IPv4 packet: TCP from 10.0.1.2 to 10.0.1.3, port 80.
FRAME = "02420a00010302420a00010208004500002800004000400600000a0001020a0001039c400050" + "00" * 16
ARP = "ffffffffffff02420a0001020806000108000604000102420a0001020a0001020000000000000a000103"
PING = "0081a55365714e6f01"
"""Of memberlist, as engines with a cluster store send it."""


def vxlan(vni, frame=FRAME):
    return f"08000000{vni:06x}00{frame}"


SEND = """
import socket, sys
to, port, source_port, data = sys.argv[1:]
esp = port == "esp"
sock = socket.socket(type=socket.SOCK_RAW, proto=50) if esp else socket.socket(type=socket.SOCK_DGRAM)
sock.bind(("", int(source_port)))
sock.sendto(bytes.fromhex(data), (to, 0 if esp else int(port)))
"""


def send(spaces, source, target, port, data, from_port=0):
    spaces[source].do("python3", "-ISc", SEND, spaces[target].address, str(port), str(from_port), data)


@contextlib.contextmanager
def watched(spaces, vnis=(4097,), **more):
    """What ONE and TWO send to each other, by name; filled at the end of the block."""
    cancel = Cancel()
    readers = {name: spaces[name] for name in (ONE, TWO)}
    encryption = Encryption({name: (spaces[name].address,) for name in readers}, **more)
    seen = {}
    clock = SystemClock(cancel)
    with watching(readers, encryption, vnis, seconds=30, clock=clock, cancel=cancel) as stop:
        yield seen
        seen.update(stop())
    for reader in readers.values():
        reader.process.wait(10)


def test_esp_is_counted_and_what_is_of_other_networks_is_not_looked_at(spaces):
    with watched(spaces) as seen:
        for _ in range(3):
            send(spaces, ONE, TWO, "esp", "00" * 40)
        send(spaces, TWO, ONE, "esp", "00" * 40)
        send(spaces, ONE, TWO, 4789, vxlan(4098))
        send(spaces, ONE, TWO, 4788, vxlan(4097))
        # What an engine of a swarm sends: a version, and then nothing that anybody could read.
        send(spaces, ONE, TWO, 7946, "0182a5" + "f3" * 30)
    assert seen == {ONE: Traffic(0, 3), TWO: Traffic(0, 1)}


def test_packets_in_clear_are_counted_and_told(spaces):
    with watched(spaces) as seen:
        for _ in range(2):
            send(spaces, ONE, TWO, 4789, vxlan(4097))
        send(spaces, ONE, TWO, 4789, vxlan(4097, ARP))
        send(spaces, ONE, TWO, 7946, PING)
        send(spaces, ONE, TWO, 4789, "08")
        send(spaces, TWO, ONE, "esp", "00" * 40)
    assert seen[ONE].clear == 4
    assert set(seen[ONE].seen) == {
        f"VXLAN to {TWO}, VNI 4097: 10.0.1.2 -> 10.0.1.3, TCP port 80",
        f"VXLAN to {TWO}, VNI 4097: 10.0.1.2 asks who has 10.0.1.3 (ARP)",
        f"gossip to {TWO}: a ping",
    }
    assert seen[TWO] == Traffic(0, 1)


def test_nothing_of_the_overlay_may_pass_a_tunnel_by(spaces):
    with watched(spaces, tunnel=51820, interface="overweave0") as seen:
        send(spaces, ONE, TWO, 51820, "04000000" + "00" * 28, from_port=51820)
        send(spaces, ONE, TWO, 51820, "01000000" + "00" * 28, from_port=51820)
        send(spaces, TWO, ONE, 4789, vxlan(300))
    assert seen[ONE] == Traffic(0, 1)
    assert (seen[TWO].clear, seen[TWO].encrypted) == (1, 0)


def test_a_later_fragment_is_not_taken_for_vxlan_whatever_its_bytes(spaces):
    with watched(spaces, tunnel=51820, interface="overweave0") as seen:
        send(spaces, ONE, TWO, 51820, "04000000" + f"{4789:04x}" * 800, from_port=51820)
    assert seen[ONE] == Traffic(0, 1)


def test_a_packet_that_passes_two_interfaces_counts_once(spaces):
    one = spaces[ONE]
    one.do("ip", "link", "add", "br0", "up", "type", "bridge")
    one.do("ip", "address", "flush", "dev", "eth0")
    one.do("ip", "link", "set", "eth0", "master", "br0")
    one.do("ip", "address", "add", f"{one.address}/24", "dev", "br0")
    with watched(spaces) as seen:
        send(spaces, ONE, TWO, "esp", "00" * 40)
    assert seen[ONE] == Traffic(0, 1)


def test_a_host_without_python_is_left_out_and_the_others_are_watched(spaces, tmp_path):
    for tool in ("sh", "cat", "nsenter"):
        (tmp_path / tool).symlink_to(f"/usr/bin/{tool}")
    spaces[TWO].path = str(tmp_path)
    with watched(spaces) as seen:
        send(spaces, ONE, TWO, "esp", "00" * 40)
    assert seen == {ONE: Traffic(0, 1)}
