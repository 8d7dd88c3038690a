"""The kernel's connection tracking in this network namespace."""

from __future__ import annotations

import contextlib
import socket
import struct
from typing import TYPE_CHECKING, NamedTuple

from .netlink import DUMP, NESTED, NETFILTER, ask, attribute, attributes, open_socket

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

GET, DELETE = 0x101, 0x102
ORIGINAL, REPLY, STATUS, PROTOCOL_INFO, ZONE = 1, 2, 3, 4, 18
SEEN_REPLY, ASSURED = 2, 4
"""Bits of a status. A TCP connection is assured after its handshake."""


class Tuple(NamedTuple):
    """One direction of a connection. A protocol without ports has 0."""

    source: str
    target: str
    protocol: int
    source_port: int
    target_port: int


class Connection(NamedTuple):
    """The client is the source of ``original``. After any NAT, the server is the source of ``reply``.
    ``tcp_state`` is the kernel's number, 3 for established."""

    original: Tuple
    reply: Tuple
    status: int
    tcp_state: int


def _tuple(data: bytes) -> Tuple:
    parts = attributes(data)
    ends, transport = attributes(parts[1]), attributes(parts[2])
    family, first = (socket.AF_INET, 1) if 1 in ends else (socket.AF_INET6, 3)
    source, target = (socket.inet_ntop(family, ends[at]) for at in (first, first + 1))
    ports = [int.from_bytes(transport.get(at, b""), "big") for at in (2, 3)]
    return Tuple(source, target, transport[1][0], ports[0], ports[1])


def _connection(message: bytes) -> Connection:
    parts = attributes(message[4:])
    state = attributes(attributes(parts.get(PROTOCOL_INFO, b"")).get(1, b"")).get(1, b"\0")[0]
    status = int.from_bytes(parts.get(STATUS, b""), "big")
    return Connection(_tuple(parts[ORIGINAL]), _tuple(parts[REPLY]), status, state)


def connections() -> Iterator[Connection]:
    """Of both families. Raises `OSError`."""
    with open_socket(NETFILTER) as sock:
        yield from map(_connection, ask(sock, GET, bytes(4), DUMP))


def forget(addresses: Collection[str], is_stale: Callable[[Connection], bool]) -> None:
    """Delete the stale connections of these addresses. Raises `OSError`."""
    packed = [socket.inet_pton(socket.AF_INET6 if ":" in one else socket.AF_INET, one) for one in addresses]
    with open_socket(NETFILTER) as sock:
        # A busy host has too many to decode them all.
        theirs = [one for one in ask(sock, GET, bytes(4), DUMP) if any(address in one for address in packed)]
        for message in (one for one in theirs if is_stale(_connection(one))):
            parts = attributes(message[4:])
            key = attribute(ORIGINAL | NESTED, parts[ORIGINAL])
            key += attribute(ZONE, parts[ZONE]) if ZONE in parts else b""
            with contextlib.suppress(FileNotFoundError):
                list(ask(sock, DELETE, struct.pack("B3x", message[0]) + key))
