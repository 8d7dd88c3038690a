"""The kernel's connection tracking in this network namespace."""

from __future__ import annotations

import contextlib
import socket
import struct
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, NamedTuple

from .netlink import DUMP, NESTED, NETFILTER, ask, attribute, attributes, open_socket

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator
    from ipaddress import IPv4Network, IPv6Network

GET, DELETE = 0x101, 0x102
ORIGINAL, REPLY, STATUS, PROTOCOL_INFO, ZONE = 1, 2, 3, 4, 18
SEEN_REPLY, ASSURED = 2, 4
"""Bits of a status. A TCP connection is assured after its handshake."""
LAYOUTS = {
    family: struct.Struct(f"!8x{size}s4x{size}s8xB5x2sH6xH")
    for family, size in ((int(socket.AF_INET), 4), (int(socket.AF_INET6), 16))
}
"""Of a tuple: addresses, protocol, the type of the next attribute, and ports if it is `SOURCE_PORT`. The
kernel writes them in this order, and to walk the attributes takes seconds on a busy host."""
SOURCE_PORT, ICMP_ID, PADDING = struct.pack("=H", 2), struct.pack("=H", 4), bytes(16)


class Tuple(NamedTuple):
    """One direction of a connection. A protocol without ports has 0. Only ICMP has an ``identifier``."""

    source: str
    target: str
    protocol: int
    source_port: int
    target_port: int
    identifier: int = 0


class Connection(NamedTuple):
    """The client is the source of ``original``. After any NAT, the server is the source of ``reply``.
    ``tcp_state`` is the kernel's number, 3 for established."""

    original: Tuple
    reply: Tuple
    status: int
    tcp_state: int


@lru_cache(maxsize=4096)
def address_text(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)


def _tuple(data: bytes, layout: struct.Struct) -> Tuple:
    source, target, protocol, kind, source_port, target_port = layout.unpack_from(data + PADDING)
    identifier = source_port if kind == ICMP_ID else 0
    if kind != SOURCE_PORT:
        source_port = target_port = 0
    return Tuple(address_text(source), address_text(target), protocol, source_port, target_port, identifier)


def _connection(message: bytes) -> Connection:
    parts, layout = attributes(message[4:]), LAYOUTS[message[0]]
    there, back = _tuple(parts[ORIGINAL], layout), _tuple(parts[REPLY], layout)
    state = parts[PROTOCOL_INFO][8] if there.protocol == socket.IPPROTO_TCP and PROTOCOL_INFO in parts else 0
    return Connection(there, back, int.from_bytes(parts.get(STATUS, b""), "big"), state)


def connections() -> Iterator[Connection]:
    """Of both families. Raises `OSError`."""
    with open_socket(NETFILTER) as sock:
        yield from map(_connection, ask(sock, GET, bytes(4), DUMP))


def forget(addresses: Collection[str], is_stale: Callable[[Connection], bool]) -> None:
    """Delete the stale connections of these addresses. Raises `OSError`."""
    packed = [socket.inet_pton(socket.AF_INET6 if ":" in one else socket.AF_INET, one) for one in addresses]
    _delete(packed, is_stale)


def forget_unanswered(senders: Collection[IPv4Network | IPv6Network], inside: Collection[str]) -> None:
    """Delete the connections from the ``senders`` that leave the ranges ``inside`` without source NAT, and
    have had no answer. Raises `OSError`."""
    ranges = [ip_network(one) for one in inside]

    def is_stale(connection: Connection) -> bool:
        client, server = ip_address(connection.original.source), ip_address(connection.reply.source)
        return (
            not connection.status & SEEN_REPLY
            and connection.reply.target == connection.original.source
            and any(client in one for one in senders)
            and not any(server in one for one in ranges)
        )

    _delete([one.network_address.packed[: one.prefixlen // 8] for one in senders], is_stale)


def _delete(packed: Collection[bytes], is_stale: Callable[[Connection], bool]) -> None:
    """Delete the stale connections among those with an address that begins with one of ``packed``."""
    with open_socket(NETFILTER) as sock:
        # A busy host has too many to decode them all.
        theirs = [one for one in ask(sock, GET, bytes(4), DUMP) if any(address in one for address in packed)]
        for message in (one for one in theirs if is_stale(_connection(one))):
            parts = attributes(message[4:])
            key = attribute(ORIGINAL | NESTED, parts[ORIGINAL])
            key += attribute(ZONE, parts[ZONE]) if ZONE in parts else b""
            with contextlib.suppress(FileNotFoundError):
                list(ask(sock, DELETE, struct.pack("B3x", message[0]) + key))
