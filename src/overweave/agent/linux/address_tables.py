"""Builds the netlink messages for the nftables tables that act on the addresses of a project's services.

IPv4 and IPv6 each have a table, because older kernels have no NAT in the family inet. The tables are written
by netlink, since a swarm's hosts need not have `nft`.
"""

from __future__ import annotations

import socket
import struct
from typing import TYPE_CHECKING

from .netlink import (
    CREATE,
    DUMP,
    NESTED,
    NFTABLES,
    list_attributes,
    pack_attribute,
    pack_nft_expression,
    pack_nft_numbers,
    pack_nft_value,
    parse_attributes,
    send_netlink_request,
)
from .packets import PROBE_PORT

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

PROBE_MARKS = (
    (socket.IPPROTO_ICMP, 4, struct.pack("!H", PROBE_PORT)),
    (socket.IPPROTO_UDP, 0, struct.pack("!H", PROBE_PORT)),
    (socket.IPPROTO_TCP, 12, struct.pack("!BBH", 6 << 4, 2, 8192)),
)
"""By which bytes, at which offset in a protocol's header, a probe is known: a ping's identifier, a datagram's
port, and a SYN's length, flags and window."""
ELEMENTS_PER_MESSAGE = 500
"""An attribute holds at most 64 kB."""

# From linux/netfilter/nf_tables.h. The numbers of attributes are explained where they are used.
NEW_TABLE, GET_TABLE, DELETE_TABLE, NEW_CHAIN, NEW_RULE, DELETE_RULES = 0, 1, 2, 3, 6, 8
NEW_SET, NEW_ELEMENTS, GET_ELEMENTS, DELETE_ELEMENTS = 9, 12, 13, 14
PREROUTING, INPUT, OUTPUT = 0, 1, 3
LAYER_4_PROTOCOL, NETWORK_HEADER, TRANSPORT_HEADER, EQUALS = 16, 1, 2, 0
VERDICT, DROP, ACCEPT, APPEND, HAS_TIMEOUTS = 0, 0, 1, 0x800, 0x10
LAYOUTS = {socket.AF_INET: (7, 16, 4), socket.AF_INET6: (8, 24, 16)}
"""For each family: the type by which `nft` shows an address, and the destination's offset and length."""


def list_tables(sock: socket.socket, prefix: str) -> list[tuple[int, str]]:
    """Return the family of each table whose name has a prefix, and the rest of that name."""
    messages = send_netlink_request(sock, NFTABLES << 8 | GET_TABLE, bytes(4), DUMP)
    tables = ((m[0], parse_attributes(m[4:])[1].rstrip(b"\0").decode(errors="replace")) for m in messages)
    return [(f, name[len(prefix) :]) for f, name in tables if name.startswith(prefix) and f in LAYOUTS]


def read_elements(sock: socket.socket, table: bytes, name: bytes) -> Iterator[dict[int, bytes]]:
    """Yield the attributes of each element of a set: 1 is its key, 2 its value, 4 its timeout, and 5 what is
    left of that."""
    request = table + pack_attribute(2, name)
    try:
        messages = [*send_netlink_request(sock, NFTABLES << 8 | GET_ELEMENTS, request, DUMP)]
    except FileNotFoundError:
        return
    for message in messages:
        yield from map(parse_attributes, list_attributes(parse_attributes(message[4:]).get(3, b"")))


def pack_table(family: int, name: str) -> bytes:
    """Build the start of a message about a table, or about something in it."""
    return struct.pack("B3x", family) + pack_attribute(1, f"{name}\0".encode())


def pack_number(kind: int, number: int) -> bytes:
    return pack_attribute(kind, struct.pack("!I", number))


def pack_seconds(kind: int, seconds: float) -> bytes:
    return pack_attribute(kind, struct.pack("!Q", round(seconds * 1000)))


def make_set(table: bytes, name: bytes, settings: Mapping[int, int]) -> tuple[int, bytes, int]:
    """Return the change that creates a set. 3 has its flags, 4 and 5 the type and length of its keys, 6 and 7
    those of its values, and 10 a number for this transaction."""
    packed = b"".join(pack_number(*setting) for setting in settings.items())
    return NEW_SET, table + pack_attribute(2, name) + packed, CREATE


def fill_set(table: bytes, name: bytes, elements: Sequence[bytes]) -> Iterator[tuple[int, bytes, int]]:
    """Yield the changes that give a set exactly the elements with these attributes."""
    start = table + pack_attribute(2, name)
    yield DELETE_ELEMENTS, start, 0
    for first in range(0, len(elements), ELEMENTS_PER_MESSAGE):
        own = (pack_attribute(1 | NESTED, e) for e in elements[first : first + ELEMENTS_PER_MESSAGE])
        yield NEW_ELEMENTS, start + pack_attribute(3 | NESTED, b"".join(own)), CREATE


def fill_chain(
    table: bytes, name: bytes, kind: bytes, hook: int, priority: int, rules: Iterable[bytes]
) -> Iterator[tuple[int, bytes, int]]:
    """Yield the changes that give a chain exactly these rules. One that exists stays, since open connections
    need it."""
    place = pack_attribute(4 | NESTED, pack_nft_numbers(hook, priority))
    start = table + pack_attribute(2, name)
    yield NEW_CHAIN, table + pack_attribute(3, name) + place + pack_attribute(7, kind), CREATE
    yield DELETE_RULES, start, 0
    for rule in rules:
        yield NEW_RULE, start + pack_attribute(4 | NESTED, rule), CREATE | APPEND


def pack_comparison(value: bytes) -> bytes:
    """Build the expression that matches a value in the first register."""
    return pack_nft_expression("cmp", pack_nft_numbers(1, EQUALS) + pack_nft_value(3, value))


def pack_protocol_match(protocol: int) -> bytes:
    return pack_nft_expression("meta", pack_nft_numbers(1, LAYER_4_PROTOCOL)) + pack_comparison(
        bytes([protocol])
    )


def pack_verdict(verdict: int) -> bytes:
    value = pack_attribute(2 | NESTED, pack_attribute(2 | NESTED, pack_nft_numbers(verdict)))
    return pack_nft_expression("immediate", pack_nft_numbers(VERDICT) + value)


def pack_probe_exemptions() -> Iterator[bytes]:
    """Yield the rules that accept our probes, which must measure the container that they name."""
    for protocol, offset, value in PROBE_MARKS:
        load = pack_nft_expression("payload", pack_nft_numbers(1, TRANSPORT_HEADER, offset, len(value)))
        yield pack_protocol_match(protocol) + load + pack_comparison(value) + pack_verdict(ACCEPT)
