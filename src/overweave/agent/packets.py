"""Builds and reads packets for raw sockets."""

from __future__ import annotations

import os
import struct

IPV4_HEADER, IPV6_HEADER, UDP_HEADER = 20, 40, 8


def checksum(data: bytes) -> int:
    """The Internet checksum (RFC 1071)."""
    # 0x10000 is 1 modulo 0xffff, so one long number has the same remainder as the sum of its 16-bit words.
    number = int.from_bytes(data + b"\0" * (len(data) % 2), "big")
    return -number % 0xFFFF if number else 0xFFFF


def ip_payload(packet: bytes) -> bytes:
    """What follows the header of an IPv4 packet."""
    return packet[4 * (packet[0] & 15) :] if packet else b""


def echo_request(body: bytes, size: int) -> bytes:
    """An ICMP echo request of ``size`` bytes with its IP header. Its identifier is the pid, and ``body``
    begins with the sequence number."""
    rest = (struct.pack("!H", os.getpid() & 0xFFFF) + body).ljust(size - IPV4_HEADER - 4, b"\0")
    return struct.pack("!BBH", 8, 0, checksum(b"\x08\0\0\0" + rest)) + rest
