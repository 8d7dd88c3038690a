"""Captures packets without tcpdump, and decodes their headers.

The kernel filters them, because nothing else keeps up with a busy host. A filter is a list of classic BPF
instructions. Add up its parts: a load, then a test that drops the packet or goes on.
"""

from __future__ import annotations

import socket
import struct

from .packets import ip_payload
from .sockets import attach_filter, enlarge_buffer, received

TYPE_CHECKING = False
if TYPE_CHECKING:
    Filter = list[tuple[int, int, int, int]]

ICMP, TCP, UDP, ESP = 1, 6, 17, 50
ETHER_ALL, ETHER_IPV4, ETHER_ARP, ETHER_IPV6 = 3, 0x0800, 0x0806, 0x86DD
ETHERTYPE, DIRECTION, INTERFACE, HAS_VLAN_TAG = (0xFFFFF000 + offset for offset in (0, 4, 8, 48))
"""Offsets for `load` at which the kernel has what it knows about a packet."""
SOL_PACKET, PACKET_STATISTICS = 263, 6
SNAP_BYTES = 2048
_WIDTH = {4: 0x00, 2: 0x08, 1: 0x10}
_JUMP, _JUMP_IF_EQUAL = 0x05, 0x15
_DROP, _ACCEPT = (0x06, 0, 0, 0), (0x06, 0, 0, SNAP_BYTES)
_SKIP_HEADER = {4: (0xB1, 0, 0, 0), 6: (0x01, 0, 0, 40)}


def load(offset: int, size: int = 4) -> Filter:
    """Load from the IP header."""
    return [(0x20 | _WIDTH[size], 0, 0, offset)]


def load_payload(offset: int, size: int = 4) -> Filter:
    """Load from what follows the IP header: after `ip`, or in a `raw_socket`."""
    return [(0x40 | _WIDTH[size], 0, 0, offset)]


def mask(bits: int) -> Filter:
    return [(0x54, 0, 0, bits)]


def one_of(*values: int) -> Filter:
    # A conditional jump reaches only 255 instructions far.
    tests: Filter = []
    for index, value in enumerate(values):
        tests += [(_JUMP_IF_EQUAL, 0, 1, value), (_JUMP, 0, 0, 2 * (len(values) - index) - 1)]
    return [*tests, _DROP]


def none_of(*values: int) -> Filter:
    return [test for value in values for test in ((_JUMP_IF_EQUAL, 0, 1, value), _DROP)]


def ip(version: int, *protocols: int) -> Filter:
    """Packets of these protocols, without later fragments, whose bytes may look like any port. Those of IPv6
    have a protocol number of their own."""
    tests = load(0, 1) + mask(0xF0) + one_of(version << 4)
    if version == 4:
        tests += load(6, 2) + mask(0x1FFF) + one_of(0)
    return tests + load(9 if version == 4 else 6, 1) + one_of(*protocols) + [_SKIP_HEADER[version]]


def to_port(port: int) -> Filter:
    return load_payload(2, 2) + one_of(port)


def any_of(*filters: Filter) -> Filter:
    """The program that accepts what passes one of the filters."""
    program: Filter = []
    for tests in filters:
        program += [
            (_JUMP, 0, 0, len(tests) - at) if test == _DROP else test for at, test in enumerate(tests)
        ]
        program.append(_ACCEPT)
    return [*program, _DROP]


def packet_socket(*filters: Filter) -> socket.socket:
    """Gets what passes any interface, in or out, from the IP header on."""
    # Only a socket for all protocols sees what goes out.
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETHER_ALL))
    _discard_unfiltered(sock)
    count_passed(sock)
    attach_filter(sock, any_of(*filters))
    return sock


def raw_socket(family: int, protocol: int, tests: Filter, *, early: bool = False) -> socket.socket:
    """Gets copies of what the firewall has let in. Read it with `sockets.payloads`.

    ``early``: nothing passes the tests yet. That saves a filter, which the kernel takes long to compile.
    """
    sock = socket.socket(family, socket.SOCK_RAW, protocol)
    program = any_of([_SKIP_HEADER[4], *tests] if family == socket.AF_INET else tests)
    _discard_unfiltered(sock, program if early else None)
    if not early:
        attach_filter(sock, program)
    return sock


def _discard_unfiltered(sock: socket.socket, program: Filter | None = None) -> None:
    """A new socket gets all packets until it has a filter."""
    attach_filter(sock, program or [_DROP])
    enlarge_buffer(sock)
    for _ in received(sock):
        pass


def count_passed(sock: socket.socket) -> int:
    """How many packets a `packet_socket` got since the last call, also those that nobody read."""
    return int(struct.unpack("II", sock.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))[0])


def number_at(data: bytes, offset: int, size: int) -> int:
    return int.from_bytes(data[offset : offset + size], "big")


class Packet:
    """An IP packet. Bytes that its header lacks count as zeros."""

    def __init__(self, data: bytes) -> None:
        header = data.ljust(40, b"\0")
        self.version = header[0] >> 4
        if self.version == 6:
            size, self.protocol, self.ttl, *ends = struct.unpack_from("!4xHBB16s16s", header)
            self.length, self.payload = 40 + size, data[40:]
        else:
            self.length, self.ttl, self.protocol, *ends = struct.unpack_from("!2xH4xBB2x4s4s", header)
            self.payload = ip_payload(data)
        family = socket.AF_INET6 if self.version == 6 else socket.AF_INET
        self.source, self.target = (socket.inet_ntop(family, end) for end in ends)

    @property
    def port(self) -> int:
        """The destination port, 0 for none."""
        return number_at(self.payload, 2, 2) if self.protocol in (TCP, UDP) else 0

    def vxlan(self) -> tuple[int, int, bytes]:
        """The VNI, and the EtherType and the payload of the frame inside."""
        return number_at(self.payload, 12, 3), number_at(self.payload, 28, 2), self.payload[30:]
