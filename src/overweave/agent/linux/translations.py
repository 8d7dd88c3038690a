"""Sends a container's calls of some addresses to others, with one nftables table for each project:

    table ip overweave-shop {
      map targets { type ipv4_addr : ipv4_addr; flags timeout; }
      chain calls { type nat hook output priority -110; dnat to ip daddr map @targets }
    }

A container that an update hides may call a client, and wait to be called back. So a chain `answers` notes
such callers in a set, and a rule before the translation lets the calls of their addresses pass.

The monitor has one more table of this kind, `overweave.detours`, so that it and `up` never undo each other's
writes. Its chain comes first, and lets our probes pass, which must measure the container that they name.

IPv6 has a table of its own, because older kernels have no NAT in the family inet. The tables are written by
netlink, since a swarm's hosts need not have `nft`. All functions act on the network namespace of the calling
thread, and raise `OSError`.
"""

from __future__ import annotations

import socket
import struct
from typing import TYPE_CHECKING

from overweave.agent.model.addresses import Target

from .conntrack import (
    SEEN_REPLY,
    ConntrackEntry,
    delete_stale_connections,
    dump_connections,
    format_packed_address,
)
from .netlink import (
    CREATE,
    DUMP,
    NESTED,
    NETFILTER,
    NFTABLES,
    change_nftables,
    list_attributes,
    open_netlink_socket,
    pack_attribute,
    pack_nft_expression,
    pack_nft_numbers,
    pack_nft_value,
    parse_attributes,
    send_netlink_request,
)
from .packets import PROBE_PORT

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

TABLE_PREFIX, CHAIN, MAP = "overweave-", b"calls\0", b"targets\0"
ANSWERS, CALLERS = b"answers\0", b"callers\0"
DETOUR_TABLE = "overweave.detours"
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
INPUT, OUTPUT, PRIORITY, DETOUR_PRIORITY = 1, 3, -110, -111
LAYER_4_PROTOCOL, TRANSPORT_HEADER, EQUALS, VERDICT, ACCEPT, APPEND = 16, 2, 0, 0, 1, 0x800
IS_MAP, HAS_TIMEOUTS, NETWORK_HEADER, DNAT, UPDATE = 0x8, 0x10, 1, 1, 1
LAYOUTS = {socket.AF_INET: (7, 16, 4), socket.AF_INET6: (8, 24, 16)}
"""For each family: the type by which `nft` shows an address, and the destination's offset and length."""


def read_translations() -> dict[str, dict[str, Target]]:
    """Return the target of each address that `up` has translated, by project."""
    found: dict[str, dict[str, Target]] = {}
    with open_netlink_socket(NETFILTER) as sock:
        for message in [*send_netlink_request(sock, NFTABLES << 8 | GET_TABLE, bytes(4), DUMP)]:
            name = parse_attributes(message[4:])[1].rstrip(b"\0").decode(errors="replace")
            if name.startswith(TABLE_PREFIX) and message[0] in LAYOUTS:
                project = name[len(TABLE_PREFIX) :]
                found.setdefault(project, {}).update(_read_elements(sock, message[0], name))
    return found


def read_targets() -> dict[str, str]:
    """Return the address to which `up` has translated each address, in all projects."""
    return {old: new["address"] for table in read_translations().values() for old, new in table.items()}


def read_detours() -> dict[str, str]:
    """Return the target of each address that the monitor has translated."""
    with open_netlink_socket(NETFILTER) as sock:
        elements = (element for family in LAYOUTS for element in _read_elements(sock, family, DETOUR_TABLE))
        return {address: target["address"] for address, target in elements}


def read_used_detours() -> dict[str, str]:
    """Return the detours that a connection has taken. The kernel remembers a closed one for two minutes."""
    if not (detours := read_detours()):
        return {}
    ways = ((entry.original.target, entry.reply.source) for entry in dump_connections())
    return {address: target for address, target in ways if detours.get(address) == target}


def _read_elements(sock: socket.socket, family: int, name: str) -> Iterator[tuple[str, Target]]:
    request = _pack_table(family, name) + pack_attribute(2, MAP)
    try:
        messages = [*send_netlink_request(sock, NFTABLES << 8 | GET_ELEMENTS, request, DUMP)]
    except FileNotFoundError:
        return
    for message in messages:
        # The list of elements. Each has a key, a value, and perhaps a timeout.
        for element in map(parse_attributes, list_attributes(parse_attributes(message[4:]).get(3, b""))):
            key, value = (format_packed_address(parse_attributes(element[kind])[1]) for kind in (1, 2))
            yield key, Target(address=value, expires=4 in element)


def write_translations(
    project: str, wanted: Mapping[str, Target], seconds: float, *, calls_back: bool = False
) -> None:
    """Give a project exactly these translations, in one transaction. Some expire after so many seconds. A
    client that ``calls_back`` skips one of those once it has been called from its address."""
    present = read_translations().get(project)
    if present is None and not wanted:
        return
    changes: list[tuple[int, bytes, int]] = []
    for family in LAYOUTS:
        table = _pack_table(family, TABLE_PREFIX + project)
        own = {key: target for key, target in wanted.items() if _get_family(key) == family}
        hidden = [key for key, target in own.items() if calls_back and target["expires"]]
        if hidden:
            changes += _list_caller_changes(family, table, hidden, seconds)
        if own:
            exemptions = (_pack_callback(family, address) for address in hidden)
            changes += _list_table_changes(family, table, own, seconds, PRIORITY, exemptions)
        elif present == {} or any(_get_family(key) == family for key in present or ()):
            changes += ((NEW_TABLE, table, CREATE), (DELETE_TABLE, table, 0))
    change_nftables(*changes)
    before, now = ({key: t["address"] for key, t in table.items()} for table in (present or {}, wanted))
    _end_stale_connections(before, now)


def write_detours(wanted: Mapping[str, str], seconds: float, lost: Collection[str] = ()) -> None:
    """Make these the monitor's translations, for so many seconds.

    Open connections to the ``lost`` addresses go to the new target, too. That resets them, so the client
    connects again without waiting for a timeout.
    """
    present = read_detours()
    changes: list[tuple[int, bytes, int]] = []
    for family in {*map(_get_family, (*present, *wanted))}:
        own = {a: Target(address=wanted[a], expires=True) for a in wanted if _get_family(a) == family}
        table = _pack_table(family, DETOUR_TABLE)
        exemptions = (_pack_exemption(*mark) for mark in PROBE_MARKS)
        changes += _list_table_changes(family, table, own, seconds, DETOUR_PRIORITY, exemptions)
    if changes:
        change_nftables(*changes, may_wait=True)
    _end_stale_connections(present, wanted, lost)


def _end_stale_connections(
    before: Mapping[str, str], now: Mapping[str, str], lost: Collection[str] = ()
) -> None:
    """Forget the connections that would keep a former target. Open ones of TCP stay with their server, unless
    that is ``lost``."""
    changed = {key for key, _ in before.items() ^ now.items()}

    def is_stale(connection: ConntrackEntry) -> bool:
        called, server = connection.original.target, connection.reply.source
        is_open = connection.original.protocol == socket.IPPROTO_TCP and connection.status & SEEN_REPLY
        return server in lost or (called in changed and server != now.get(called, called) and not is_open)

    if changed or lost:
        delete_stale_connections({*changed, *lost}, is_stale)


def _get_family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _pack_table(family: int, name: str) -> bytes:
    """Build the start of a message about a table, or about something in it."""
    return struct.pack("B3x", family) + pack_attribute(1, f"{name}\0".encode())


def _pack_number(kind: int, number: int) -> bytes:
    return pack_attribute(kind, struct.pack("!I", number))


def _list_table_changes(
    family: socket.AddressFamily,
    table: bytes,
    wanted: Mapping[str, Target],
    seconds: float,
    priority: int,
    exemptions: Iterable[bytes],
) -> Iterator[tuple[int, bytes, int]]:
    """Yield the changes that create a table, or refill it. Its chain stays, since open connections need
    it."""
    kind, offset, length = LAYOUTS[family]
    hook = pack_attribute(4 | NESTED, pack_nft_numbers(OUTPUT, priority))
    rules, in_map = table + pack_attribute(2, CHAIN), table + pack_attribute(2, MAP)
    # The flags, the type and length of keys and of values, and a number for this transaction.
    settings = {3: IS_MAP | HAS_TIMEOUTS, 4: kind, 5: length, 6: kind, 7: length, 10: family}
    expressions = (
        pack_nft_expression("payload", pack_nft_numbers(1, NETWORK_HEADER, offset, length)),
        # The map, and the registers of the key and of the value.
        pack_nft_expression("lookup", pack_attribute(1, MAP) + _pack_number(2, 1) + _pack_number(3, 1)),
        pack_nft_expression("nat", pack_nft_numbers(DNAT, family, 1)),
    )
    yield NEW_TABLE, table, CREATE
    yield NEW_CHAIN, table + pack_attribute(3, CHAIN) + hook + pack_attribute(7, b"nat\0"), CREATE
    yield NEW_SET, in_map + b"".join(_pack_number(*setting) for setting in settings.items()), CREATE
    yield DELETE_RULES, rules, 0
    for rule in (*exemptions, b"".join(expressions)):
        yield NEW_RULE, rules + pack_attribute(4 | NESTED, rule), CREATE | APPEND
    yield DELETE_ELEMENTS, in_map, 0
    elements = [_pack_element(family, key, target, seconds) for key, target in wanted.items()]
    for start in range(0, len(elements), ELEMENTS_PER_MESSAGE):
        listed = pack_attribute(3 | NESTED, b"".join(elements[start : start + ELEMENTS_PER_MESSAGE]))
        yield NEW_ELEMENTS, in_map + listed, CREATE


def _list_caller_changes(
    family: socket.AddressFamily, table: bytes, hidden: Iterable[str], seconds: float
) -> Iterator[tuple[int, bytes, int]]:
    """Yield the changes after which a ``hidden`` address that calls is noted for so many seconds, unless it
    only probes. A chain for NAT sees only the first packet of each connection."""
    kind, offset, length = LAYOUTS[family]
    hook = pack_attribute(4 | NESTED, pack_nft_numbers(INPUT, PRIORITY))
    rules = table + pack_attribute(2, ANSWERS)
    settings = {3: HAS_TIMEOUTS, 4: kind, 5: length, 10: family + 1}
    # The set, the operation, the register of the key, and the timeout.
    update = pack_attribute(1, CALLERS) + _pack_number(3, UPDATE) + _pack_number(4, 1)
    note = pack_nft_expression("dynset", update + pack_attribute(6, struct.pack("!Q", round(seconds * 1000))))
    notes = (_pack_address_match(family, offset - length, address) + note for address in hidden)
    yield NEW_TABLE, table, CREATE
    yield NEW_CHAIN, table + pack_attribute(3, ANSWERS) + hook + pack_attribute(7, b"nat\0"), CREATE
    yield (
        NEW_SET,
        table + pack_attribute(2, CALLERS) + b"".join(_pack_number(*s) for s in settings.items()),
        CREATE,
    )
    yield DELETE_RULES, rules, 0
    for rule in (*(_pack_exemption(*mark) for mark in PROBE_MARKS), *notes):
        yield NEW_RULE, rules + pack_attribute(4 | NESTED, rule), CREATE | APPEND


def _pack_callback(family: socket.AddressFamily, address: str) -> bytes:
    """Build a rule that accepts the packets to an address that is among the callers."""
    lookup = pack_nft_expression("lookup", pack_attribute(1, CALLERS) + _pack_number(2, 1))
    return _pack_address_match(family, LAYOUTS[family][1], address) + lookup + _pack_accept()


def _pack_address_match(family: socket.AddressFamily, offset: int, address: str) -> bytes:
    """Build the expressions that match an address at an offset, and leave it in the first register."""
    packed = socket.inet_pton(family, address)
    load = pack_nft_expression("payload", pack_nft_numbers(1, NETWORK_HEADER, offset, len(packed)))
    return load + pack_nft_expression("cmp", pack_nft_numbers(1, EQUALS) + pack_nft_value(3, packed))


def _pack_exemption(protocol: int, offset: int, value: bytes) -> bytes:
    """Build a rule that accepts the packets of a protocol whose header has a value at an offset."""
    expressions = (
        pack_nft_expression("meta", pack_nft_numbers(1, LAYER_4_PROTOCOL)),
        pack_nft_expression("cmp", pack_nft_numbers(1, EQUALS) + pack_nft_value(3, bytes([protocol]))),
        pack_nft_expression("payload", pack_nft_numbers(1, TRANSPORT_HEADER, offset, len(value))),
        pack_nft_expression("cmp", pack_nft_numbers(1, EQUALS) + pack_nft_value(3, value)),
        _pack_accept(),
    )
    return b"".join(expressions)


def _pack_accept() -> bytes:
    accept = pack_attribute(2 | NESTED, pack_attribute(2 | NESTED, pack_nft_numbers(ACCEPT)))
    return pack_nft_expression("immediate", pack_nft_numbers(VERDICT) + accept)


def _pack_element(family: int, address: str, target: Target, seconds: float) -> bytes:
    key, value = (socket.inet_pton(family, text) for text in (address, target["address"]))
    timeout = pack_attribute(4, struct.pack("!Q", round(seconds * 1000))) if target["expires"] else b""
    return pack_attribute(1 | NESTED, pack_nft_value(1, key) + pack_nft_value(2, value) + timeout)
