"""The kernel's connection tracking in this network namespace."""

from __future__ import annotations

import contextlib
import socket
import struct
from functools import lru_cache
from ipaddress import ip_address, ip_network
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from .netlink import (
    DUMP,
    NESTED,
    NETFILTER,
    open_netlink_socket,
    pack_attribute,
    parse_attributes,
    send_netlink_request,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator
    from ipaddress import IPv4Network, IPv6Network

GET, DELETE = 0x101, 0x102
ORIGINAL, REPLY, STATUS, PROTOCOL_INFO, TIMEOUT, ZONE, STATUS_MASK = 1, 2, 3, 4, 7, 18, 26
TCP_INFO, TCP_ORIGINAL_FLAGS, SYN_SENT = 1, 4, 1
SCALES_OR_SACKS = 3
"""The flags for a SYN that offers window scaling or SACK. Those of a kernel do, and our probes don't."""
SYN_TIMEOUT_FILE = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent"
MAX_UNANSWERED = 20_000
SEEN_REPLY, ASSURED = 2, 4
"""Bits of a status. A TCP connection is assured after its handshake."""
TUPLE_LAYOUTS = {
    family: struct.Struct(f"!8x{size}s4x{size}s8xB5x2sH6xH")
    for family, size in ((int(socket.AF_INET), 4), (int(socket.AF_INET6), 16))
}
"""The binary layout of a tuple in each address family: addresses, protocol, the type of the next attribute,
and ports if that type is `SOURCE_PORT`. The kernel writes them in this order, and walking the attributes
takes seconds on a busy host."""
SOURCE_PORT, ICMP_ID, PADDING = struct.pack("=H", 2), struct.pack("=H", 4), bytes(16)


class ConntrackTuple(NamedTuple):
    """One direction of a connection. A protocol without ports has 0. Only ICMP has an ``identifier``."""

    source: str
    target: str
    protocol: int
    source_port: int
    target_port: int
    identifier: int = 0


class ConntrackEntry(NamedTuple):
    """One connection that the kernel tracks.

    - ``original``: the addresses and ports in the original direction. Its source is the client.
    - ``reply``: the addresses and ports in the reply direction. Its source is the server, after any NAT.
    - ``status``: the kernel's status bits, such as the one for having seen a reply.
    - ``tcp_state``: the kernel's number for the TCP state, 3 for established.
    """

    original: ConntrackTuple
    reply: ConntrackTuple
    status: int
    tcp_state: int


@lru_cache(maxsize=4096)
def format_packed_address(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)


def _parse_tuple(data: bytes, layout: struct.Struct) -> ConntrackTuple:
    source, target, protocol, kind, source_port, target_port = layout.unpack_from(data + PADDING)
    identifier = source_port if kind == ICMP_ID else 0
    if kind != SOURCE_PORT:
        source_port = target_port = 0
    return ConntrackTuple(
        format_packed_address(source),
        format_packed_address(target),
        protocol,
        source_port,
        target_port,
        identifier,
    )


def _parse_entry(message: bytes) -> ConntrackEntry:
    parts, layout = parse_attributes(message[4:]), TUPLE_LAYOUTS[message[0]]
    original, reply = _parse_tuple(parts[ORIGINAL], layout), _parse_tuple(parts[REPLY], layout)
    state = (
        parts[PROTOCOL_INFO][8] if original.protocol == socket.IPPROTO_TCP and PROTOCOL_INFO in parts else 0
    )
    return ConntrackEntry(original, reply, int.from_bytes(parts.get(STATUS, b""), "big"), state)


def dump_connections() -> Iterator[ConntrackEntry]:
    """Yield all tracked IPv4 and IPv6 connections. Raises `OSError`."""
    with open_netlink_socket(NETFILTER) as sock:
        yield from map(_parse_entry, send_netlink_request(sock, GET, bytes(4), DUMP))


def list_unanswered_syns() -> list[tuple[int, ConntrackEntry]]:
    """Return the TCP connections that programs have begun and that have had no answer, each after its age in
    seconds. Raises `OSError`."""
    with open(SYN_TIMEOUT_FILE, "rb") as file:
        lifetime = int(file.read())
    # Kernels before 5.15 ignore this filter.
    unanswered = pack_attribute(STATUS, bytes(4)) + pack_attribute(STATUS_MASK, struct.pack("!I", SEEN_REPLY))
    found = []
    with open_netlink_socket(NETFILTER) as sock:
        for message in islice(send_netlink_request(sock, GET, bytes(4) + unanswered, DUMP), MAX_UNANSWERED):
            parts = parse_attributes(message[4:])
            tcp = parse_attributes(parse_attributes(parts.get(PROTOCOL_INFO, b"")).get(TCP_INFO, b""))
            if tcp.get(TCP_ORIGINAL_FLAGS, b"\0")[0] & SCALES_OR_SACKS:
                entry = _parse_entry(message)
                if entry.tcp_state == SYN_SENT and not entry.status & SEEN_REPLY:
                    found.append((max(lifetime - int.from_bytes(parts[TIMEOUT], "big"), 0), entry))
    return found


def delete_stale_connections(addresses: Collection[str], is_stale: Callable[[ConntrackEntry], bool]) -> None:
    """Delete the stale connections of these addresses. Raises `OSError`."""
    packed = [
        socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)
        for address in addresses
    ]
    _delete_stale_entries(packed, is_stale)


def delete_unanswered_connections(
    senders: Collection[IPv4Network | IPv6Network], internal_ranges: Collection[str]
) -> None:
    """Delete the connections from the ``senders`` that leave the ranges ``internal_ranges`` without source
    NAT, and have had no answer. Raises `OSError`."""
    ranges = [ip_network(subnet) for subnet in internal_ranges]

    def is_stale(connection: ConntrackEntry) -> bool:
        """Return whether a sender's connection leaves the internal ranges without source NAT, and is
        unanswered."""
        client, server = ip_address(connection.original.source), ip_address(connection.reply.source)
        return (
            not connection.status & SEEN_REPLY
            and connection.reply.target == connection.original.source
            and any(client in subnet for subnet in senders)
            and not any(server in subnet for subnet in ranges)
        )

    _delete_stale_entries(
        [subnet.network_address.packed[: subnet.prefixlen // 8] for subnet in senders], is_stale
    )


def _delete_stale_entries(prefixes: Collection[bytes], is_stale: Callable[[ConntrackEntry], bool]) -> None:
    """Delete the stale connections among those with an address that begins with one of ``prefixes``."""
    with open_netlink_socket(NETFILTER) as sock:
        # A busy host has too many to decode them all.
        candidates = [
            entry
            for entry in send_netlink_request(sock, GET, bytes(4), DUMP)
            if any(address in entry for address in prefixes)
        ]
        for message in (entry for entry in candidates if is_stale(_parse_entry(entry))):
            parts = parse_attributes(message[4:])
            key = pack_attribute(ORIGINAL | NESTED, parts[ORIGINAL])
            key += pack_attribute(ZONE, parts[ZONE]) if ZONE in parts else b""
            with contextlib.suppress(FileNotFoundError):
                list(send_netlink_request(sock, DELETE, struct.pack("B3x", message[0]) + key))
