"""Sends a container's calls of some addresses to others, with one nftables table for each project:

    table ip overweave-shop {
      map targets { type ipv4_addr : ipv4_addr; flags timeout; }
      chain calls { type nat hook output priority -110; dnat to ip daddr map @targets }
    }

A container that an update hides may call a client, and wait to be called back. So a chain `answers` notes
such callers in a set, and a rule before the translation lets the calls of their addresses pass.

The monitor has one more table of this kind, `overweave.detours`, so that it and `up` never undo each other's
writes. Its chain comes first, and lets our probes pass.

All functions act on the network namespace of the calling thread, and raise `OSError`.
"""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

from overweave.agent.model.addresses import Target

from .address_tables import (
    ACCEPT,
    DELETE_TABLE,
    HAS_TIMEOUTS,
    INPUT,
    LAYOUTS,
    NETWORK_HEADER,
    NEW_TABLE,
    OUTPUT,
    fill_chain,
    fill_set,
    list_tables,
    make_set,
    pack_comparison,
    pack_number,
    pack_probe_exemptions,
    pack_seconds,
    pack_table,
    pack_verdict,
    read_elements,
)
from .conntrack import (
    SEEN_REPLY,
    ConntrackEntry,
    delete_stale_connections,
    dump_connections,
    format_packed_address,
)
from .netlink import (
    CREATE,
    NETFILTER,
    change_nftables,
    open_netlink_socket,
    pack_attribute,
    pack_nft_expression,
    pack_nft_numbers,
    pack_nft_value,
    parse_attributes,
)
from .sockets import get_address_family

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

TABLE_PREFIX, CHAIN, MAP = "overweave-", b"calls\0", b"targets\0"
ANSWERS, CALLERS = b"answers\0", b"callers\0"
DETOUR_TABLE = "overweave.detours"
PRIORITY, DETOUR_PRIORITY = -110, -111
IS_MAP, DNAT, UPDATE = 0x8, 1, 1
"""From linux/netfilter/nf_tables.h."""


def read_translations() -> dict[str, dict[str, Target]]:
    """Return the target of each address that `up` has translated, by project."""
    found: dict[str, dict[str, Target]] = {}
    with open_netlink_socket(NETFILTER) as sock:
        for family, project in list_tables(sock, TABLE_PREFIX):
            found.setdefault(project, {}).update(_read_map(sock, family, TABLE_PREFIX + project))
    return found


def read_targets() -> dict[str, str]:
    """Return the address to which `up` has translated each address, in all projects."""
    return {old: new["address"] for table in read_translations().values() for old, new in table.items()}


def read_detours() -> dict[str, str]:
    """Return the target of each address that the monitor has translated."""
    with open_netlink_socket(NETFILTER) as sock:
        elements = (element for family in LAYOUTS for element in _read_map(sock, family, DETOUR_TABLE))
        return {address: target["address"] for address, target in elements}


def read_used_detours() -> dict[str, str]:
    """Return the detours that a connection has taken. The kernel remembers a closed one for two minutes."""
    if not (detours := read_detours()):
        return {}
    ways = ((entry.original.target, entry.reply.source) for entry in dump_connections())
    return {address: target for address, target in ways if detours.get(address) == target}


def _read_map(sock: socket.socket, family: int, name: str) -> Iterator[tuple[str, Target]]:
    for element in read_elements(sock, pack_table(family, name), MAP):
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
        table = pack_table(family, TABLE_PREFIX + project)
        own = {key: target for key, target in wanted.items() if get_address_family(key) == family}
        hidden = [key for key, target in own.items() if calls_back and target["expires"]]
        if hidden:
            changes += _list_caller_changes(family, table, hidden, seconds)
        if own:
            exemptions = (_pack_callback(family, address) for address in hidden)
            changes += _list_table_changes(family, table, own, seconds, PRIORITY, exemptions)
        elif present == {} or any(get_address_family(key) == family for key in present or ()):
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
    for family in {*map(get_address_family, (*present, *wanted))}:
        own = {a: Target(address=wanted[a], expires=True) for a in wanted if get_address_family(a) == family}
        table = pack_table(family, DETOUR_TABLE)
        changes += _list_table_changes(family, table, own, seconds, DETOUR_PRIORITY, pack_probe_exemptions())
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


def _list_table_changes(
    family: socket.AddressFamily,
    table: bytes,
    wanted: Mapping[str, Target],
    seconds: float,
    priority: int,
    exemptions: Iterable[bytes],
) -> Iterator[tuple[int, bytes, int]]:
    """Yield the changes that create a table, or refill it."""
    kind, offset, length = LAYOUTS[family]
    expressions = (
        pack_nft_expression("payload", pack_nft_numbers(1, NETWORK_HEADER, offset, length)),
        # The map, and the registers of the key and of the value.
        pack_nft_expression("lookup", pack_attribute(1, MAP) + pack_number(2, 1) + pack_number(3, 1)),
        pack_nft_expression("nat", pack_nft_numbers(DNAT, family, 1)),
    )
    yield NEW_TABLE, table, CREATE
    yield make_set(table, MAP, {3: IS_MAP | HAS_TIMEOUTS, 4: kind, 5: length, 6: kind, 7: length, 10: family})
    yield from fill_chain(table, CHAIN, b"nat\0", OUTPUT, priority, (*exemptions, b"".join(expressions)))
    yield from fill_set(table, MAP, [_pack_element(family, *pair, seconds) for pair in wanted.items()])


def _list_caller_changes(
    family: socket.AddressFamily, table: bytes, hidden: Iterable[str], seconds: float
) -> Iterator[tuple[int, bytes, int]]:
    """Yield the changes after which a ``hidden`` address that calls is noted for so many seconds, unless it
    only probes. A chain for NAT sees only the first packet of each connection."""
    kind, offset, length = LAYOUTS[family]
    # The set, the operation, the register of the key, and the timeout.
    update = pack_attribute(1, CALLERS) + pack_number(3, UPDATE) + pack_number(4, 1)
    note = pack_nft_expression("dynset", update + pack_seconds(6, seconds))
    notes = (_pack_address_match(family, offset - length, address) + note for address in hidden)
    yield NEW_TABLE, table, CREATE
    yield make_set(table, CALLERS, {3: HAS_TIMEOUTS, 4: kind, 5: length, 10: family + 1})
    yield from fill_chain(table, ANSWERS, b"nat\0", INPUT, PRIORITY, (*pack_probe_exemptions(), *notes))


def _pack_callback(family: socket.AddressFamily, address: str) -> bytes:
    """Build a rule that accepts the packets to an address that is among the callers."""
    lookup = pack_nft_expression("lookup", pack_attribute(1, CALLERS) + pack_number(2, 1))
    return _pack_address_match(family, LAYOUTS[family][1], address) + lookup + pack_verdict(ACCEPT)


def _pack_address_match(family: socket.AddressFamily, offset: int, address: str) -> bytes:
    """Build the expressions that match an address at an offset, and leave it in the first register."""
    packed = socket.inet_pton(family, address)
    load = pack_nft_expression("payload", pack_nft_numbers(1, NETWORK_HEADER, offset, len(packed)))
    return load + pack_comparison(packed)


def _pack_element(family: int, address: str, target: Target, seconds: float) -> bytes:
    key, value = (socket.inet_pton(family, text) for text in (address, target["address"]))
    timeout = pack_seconds(4, seconds) if target["expires"] else b""
    return pack_nft_value(1, key) + pack_nft_value(2, value) + timeout
