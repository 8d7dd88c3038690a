"""Builds and reads packets for raw sockets."""

from __future__ import annotations

import os
import socket
import struct

IPV4_HEADER, IPV6_HEADER, UDP_HEADER = 20, 40, 8
PROBE_PORT = 20311
"""The source port of the datagrams of `check`, and the identifier of its pings. They are nobody's flows."""


def compute_checksum(data: bytes) -> int:
    """Compute the Internet checksum (RFC 1071)."""
    # 0x10000 is 1 modulo 0xffff, so one long number has the same remainder as the sum of its 16-bit words.
    number = int.from_bytes(data + b"\0" if len(data) % 2 else data, "big")
    return -number % 0xFFFF if number else 0xFFFF


def strip_ipv4_header(packet: bytes) -> bytes:
    return packet[4 * (packet[0] & 15) :] if packet else b""


def build_echo_request(body: bytes, size: int, identifier: int = 0) -> bytes:
    """Build an ICMP echo request that is ``size`` bytes long once it has its IP header.

    The identifier defaults to the pid, and ``body`` begins with the sequence number.
    """
    rest = (struct.pack("!H", identifier or os.getpid() & 0xFFFF) + body).ljust(size - IPV4_HEADER - 4, b"\0")
    return struct.pack("!BBH", 8, 0, compute_checksum(b"\x08\0\0\0" + rest)) + rest


def build_empty_datagram(source: str, target: str, port: int, *, deliverable: bool) -> bytes:
    """Build an empty UDP datagram from `PROBE_PORT` to ``port``, for IPv4 and without the IP header.

    If ``deliverable`` is false, the datagram passes firewalls but reaches no program. It then has two
    extra bytes, which its checksum covers but its length field omits. Conntrack checksums the whole packet
    and accepts it. The receiver's UDP stack first cuts off those bytes, finds the checksum wrong, and
    drops it.
    """
    head, padding = struct.pack("!HHH", PROBE_PORT, port, UDP_HEADER), b"" if deliverable else b"ow"
    addresses = socket.inet_aton(source) + socket.inet_aton(target)
    pseudo_header = addresses + struct.pack("!HH", socket.IPPROTO_UDP, UDP_HEADER + len(padding))
    return head + struct.pack("!H", compute_checksum(pseudo_header + head + padding) or 0xFFFF) + padding
