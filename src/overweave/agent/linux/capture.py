"""Captures packets without tcpdump, and decodes their headers.

The kernel filters the packets, because nothing else keeps up with a busy host. A filter is a list of classic
BPF instructions, built by concatenating parts: a load, then a test that drops the packet or continues.
"""

from __future__ import annotations

import socket
import struct

from .packets import strip_ipv4_header
from .sockets import IPV6_RECVERR, attach_filter, enlarge_receive_buffer, read_pending_packets

TYPE_CHECKING = False
if TYPE_CHECKING:
    Filter = list[tuple[int, int, int, int]]

ICMP, TCP, UDP, ESP = 1, 6, 17, 50
ETHER_ALL, ETHER_IPV4, ETHER_ARP, ETHER_IPV6 = 3, 0x0800, 0x0806, 0x86DD
ETHERTYPE, DIRECTION, INTERFACE, HAS_VLAN_TAG = (0xFFFFF000 + offset for offset in (0, 4, 8, 48))
"""Offsets for `load_header` at which the kernel has what it knows about a packet."""
SOL_PACKET, PACKET_STATISTICS = 263, 6
SNAP_BYTES = 2048
_WIDTH = {4: 0x00, 2: 0x08, 1: 0x10}
_JUMP, _JUMP_IF_EQUAL = 0x05, 0x15
_DROP, _ACCEPT = (0x06, 0, 0, 0), (0x06, 0, 0, SNAP_BYTES)
_SKIP_HEADER = {4: (0xB1, 0, 0, 0), 6: (0x01, 0, 0, 40)}


def load_header(offset: int, size: int = 4) -> Filter:
    """Return the BPF instruction that loads ``size`` bytes at an offset from the start of the IP header."""
    return [(0x20 | _WIDTH[size], 0, 0, offset)]


def load_payload(offset: int, size: int = 4) -> Filter:
    """Return the BPF instruction that loads from the IP payload. It is valid after `match_ip`, or in a
    `open_raw_socket`."""
    return [(0x40 | _WIDTH[size], 0, 0, offset)]


def apply_mask(bits: int) -> Filter:
    """Return the BPF instruction that ANDs the loaded value with ``bits``."""
    return [(0x54, 0, 0, bits)]


def match_one_of(*values: int) -> Filter:
    """Return BPF instructions that drop the packet unless the loaded value is one of ``values``."""
    # A conditional jump reaches only 255 instructions far.
    tests: Filter = []
    for index, value in enumerate(values):
        tests += [(_JUMP_IF_EQUAL, 0, 1, value), (_JUMP, 0, 0, 2 * (len(values) - index) - 1)]
    return [*tests, _DROP]


def match_none_of(*values: int) -> Filter:
    """Return BPF instructions that drop the packet if the loaded value is one of ``values``."""
    return [test for value in values for test in ((_JUMP_IF_EQUAL, 0, 1, value), _DROP)]


def match_ip(version: int, *protocols: int) -> Filter:
    """Return BPF instructions that pass only packets of this IP version and these protocols.

    IPv4 fragments after the first are dropped, because their data could be mistaken for port numbers. IPv6
    fragments need no such test, since they have their own protocol number.
    """
    tests = load_header(0, 1) + apply_mask(0xF0) + match_one_of(version << 4)
    if version == 4:
        tests += load_header(6, 2) + apply_mask(0x1FFF) + match_one_of(0)
    return (
        tests + load_header(9 if version == 4 else 6, 1) + match_one_of(*protocols) + [_SKIP_HEADER[version]]
    )


def match_target_port(port: int) -> Filter:
    """Return BPF instructions that drop the packet unless it has this destination port."""
    return load_payload(2, 2) + match_one_of(port)


def build_filter_program(*filters: Filter) -> Filter:
    """Return a BPF program that accepts a packet if it passes any of the filters."""
    program: Filter = []
    for tests in filters:
        program += [
            (_JUMP, 0, 0, len(tests) - index) if test == _DROP else test for index, test in enumerate(tests)
        ]
        program.append(_ACCEPT)
    return [*program, _DROP]


def open_packet_socket(*filters: Filter) -> socket.socket:
    """Open a socket that captures matching packets on all interfaces, in both directions, from the IP header
    on."""
    # Only a socket for all protocols sees what goes out.
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETHER_ALL))
    _discard_unfiltered(sock)
    count_captured_packets(sock)
    attach_filter(sock, build_filter_program(*filters))
    return sock


def open_raw_socket(
    family: int, protocol: int, tests: Filter, *, before_traffic: bool = False
) -> socket.socket:
    """Open a raw socket that gets a copy of each incoming packet that passes the firewall and the BPF
    instructions ``tests``. Read it with `sockets.read_pending_payloads`.

    Set ``before_traffic`` if no matching packet can have arrived yet. That skips the temporary drop-all
    filter under which the new socket is emptied; the kernel is slow to compile a filter.
    """
    sock = socket.socket(family, socket.SOCK_RAW, protocol)
    program = build_filter_program([_SKIP_HEADER[4], *tests] if family == socket.AF_INET else tests)
    _discard_unfiltered(sock, program if before_traffic else None)
    if not before_traffic:
        attach_filter(sock, program)
    return sock


def open_ipv6_mtu_listener(protocol: int) -> socket.socket:
    """Open a socket that makes the kernel learn path MTUs from routers' answers to raw IPv6 packets.

    Unlike with IPv4, the kernel does so only if some socket asks for errors. The sending socket must not
    ask, because each error would then interrupt its reading.
    """
    sock = open_raw_socket(socket.AF_INET6, protocol, [_DROP], before_traffic=True)
    sock.setsockopt(socket.IPPROTO_IPV6, IPV6_RECVERR, 1)
    return sock


def _discard_unfiltered(sock: socket.socket, program: Filter | None = None) -> None:
    """Attach the BPF ``program``, by default one that drops everything, and discard the packets that the
    new socket queued while it had no filter. Enlarge its receive buffer, too."""
    attach_filter(sock, program or [_DROP])
    enlarge_receive_buffer(sock)
    for _ in read_pending_packets(sock):
        pass


def count_captured_packets(sock: socket.socket) -> int:
    """Return how many packets a `open_packet_socket` got since the last call, including those that nobody
    read."""
    return int(struct.unpack("II", sock.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))[0])


def read_big_endian(data: bytes, offset: int, size: int) -> int:
    return int.from_bytes(data[offset : offset + size], "big")


class IpPacket:
    """A parsed IPv4 or IPv6 packet. A truncated header is padded with zeros."""

    def __init__(self, data: bytes) -> None:
        header = data.ljust(40, b"\0")
        self.version = header[0] >> 4
        if self.version == 6:
            size, self.protocol, self.ttl, *ends = struct.unpack_from("!4xHBB16s16s", header)
            self.length, self.payload = 40 + size, data[40:]
        else:
            self.length, self.ttl, self.protocol, *ends = struct.unpack_from("!2xH4xBB2x4s4s", header)
            self.payload = strip_ipv4_header(data)
        family = socket.AF_INET6 if self.version == 6 else socket.AF_INET
        self.source, self.target = (socket.inet_ntop(family, end) for end in ends)

    @property
    def port(self) -> int:
        """The destination port, 0 for none."""
        return read_big_endian(self.payload, 2, 2) if self.protocol in (TCP, UDP) else 0

    def decode_vxlan(self) -> tuple[int, int, bytes]:
        """Return the VNI of a VXLAN packet, and the EtherType and payload of its inner frame."""
        return read_big_endian(self.payload, 12, 3), read_big_endian(self.payload, 28, 2), self.payload[30:]
