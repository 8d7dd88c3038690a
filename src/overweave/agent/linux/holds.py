"""Drops the first packet of each new TCP connection to some ports, with one nftables table for each project:

    table ip overweave.holds.shop {
      set held { type ipv4_addr . inet_service; flags timeout; }
      set waiting { type ipv4_addr . inet_service; size 250; flags dynamic,timeout; }
      set passed { type ipv4_addr . inet_service; size 1; flags dynamic,timeout; }
      chain calls {
        type filter hook output priority -90;
        tcp flags syn / syn,ack ip daddr . tcp dport @held update @waiting { ip saddr . tcp sport } drop
        tcp flags syn / syn,ack ip daddr . tcp dport @held update @passed { ip daddr . tcp dport }
      }
    }

In a client, the chain follows the translations, so a call that is led to another replica passes. On a host,
it precedes Docker's NAT, and a chain `arrivals` does the same for calls from elsewhere.

A call for which `waiting` has no room goes on, so the kernel itself limits what waits, at any rate of calls.
Each element has a timeout, so no hold outlasts the program that has written it. All functions act on the
network namespace of the calling thread, and raise `OSError`.
"""

from __future__ import annotations

import socket
import struct
from typing import TYPE_CHECKING

from overweave.agent.model.holds import HOLD_SECONDS, LEASE_SECONDS, MAX_WAITING_CALLS, HeldPort
from overweave.agent.model.labels import HOLD_TABLES

from .address_tables import (
    DELETE_TABLE,
    DROP,
    HAS_TIMEOUTS,
    LAYOUTS,
    NETWORK_HEADER,
    NEW_TABLE,
    OUTPUT,
    PREROUTING,
    TRANSPORT_HEADER,
    fill_chain,
    fill_set,
    list_tables,
    make_set,
    pack_comparison,
    pack_number,
    pack_probe_exemptions,
    pack_protocol_match,
    pack_seconds,
    pack_table,
    pack_verdict,
    read_elements,
)
from .conntrack import format_packed_address
from .netlink import (
    CREATE,
    NESTED,
    NETFILTER,
    change_nftables,
    open_netlink_socket,
    pack_attribute,
    pack_nft_expression,
    pack_nft_numbers,
    pack_nft_value,
    parse_attributes,
)
from .routing import list_local_addresses
from .sockets import get_address_family

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

HELD, WAITING, PASSED = b"held\0", b"waiting\0", b"passed\0"
IS_DYNAMIC, UPDATE, SOURCE_PORT, TARGET_PORT = 0x20, 1, 0, 2
CLIENT_CHAINS = ((b"calls\0", OUTPUT, -90),)
HOST_CHAINS = ((b"calls\0", OUTPUT, -300), (b"arrivals\0", PREROUTING, -300))
SYN, ACK = 0x02, 0x10
PORT_TYPE, TYPE_BITS, KEY_REGISTER = 13, 6, 8
"""A key with several parts begins in the first register of four bytes, and each part fills whole ones."""


def read_holds() -> dict[str, list[HeldPort]]:
    """Return what is held, by project. One whose holds have expired has an empty list."""
    found: dict[str, list[HeldPort]] = {}
    with open_netlink_socket(NETFILTER) as sock:
        for family, project in list_tables(sock, HOLD_TABLES):
            elements = read_elements(sock, pack_table(family, HOLD_TABLES + project), HELD)
            found.setdefault(project, []).extend(map(_parse_element, elements))
    return found


def has_overflowed(project: str) -> bool:
    """Return whether a project's holds have let a call pass, because too many were waiting."""
    with open_netlink_socket(NETFILTER) as sock:
        tables = (pack_table(family, HOLD_TABLES + project) for family in LAYOUTS)
        return any([*read_elements(sock, table, PASSED)] for table in tables)


def _parse_element(element: dict[int, bytes]) -> HeldPort:
    key, left = parse_attributes(element[1])[1], int.from_bytes(element.get(5, b""), "big")
    seconds = max(left, 1) / 1000 if 5 in element else 0
    return HeldPort(format_packed_address(key[:-4]), int.from_bytes(key[-4:-2], "big"), seconds)


def hold_calls(project: str, wanted: Sequence[HeldPort]) -> None:
    """Give a project exactly these holds in a client's namespace."""
    _write_holds(project, wanted, CLIENT_CHAINS)


def hold_published(project: str, wanted: Sequence[HeldPort]) -> None:
    """Give a project exactly these holds on a host's own ports. Whatever it only forwards must pass, so
    0.0.0.0 and :: stand for the addresses that it has now."""
    local = list_local_addresses() if wanted else []
    own = (held._replace(address=address) for held in wanted for address in _expand(held.address, local))
    _write_holds(project, [*own], HOST_CHAINS)


def _expand(address: str, local: Iterable[str]) -> list[str]:
    if address not in ("0.0.0.0", "::"):  # noqa: S104
        return [address]
    return [own for own in local if get_address_family(own) == get_address_family(address)]


def _write_holds(project: str, wanted: Sequence[HeldPort], chains: Sequence[tuple[bytes, int, int]]) -> None:
    with open_netlink_socket(NETFILTER) as sock:
        present = {family for family, name in list_tables(sock, HOLD_TABLES) if name == project}
    changes: list[tuple[int, bytes, int]] = []
    for family in LAYOUTS:
        table = pack_table(family, HOLD_TABLES + project)
        # The longest of a port's holds comes last, and counts.
        own = {held[:2]: held for held in sorted(wanted) if get_address_family(held.address) == family}
        if own:
            changes += _list_table_changes(family, table, own.values(), chains)
        elif family in present:
            changes += ((NEW_TABLE, table, CREATE), (DELETE_TABLE, table, 0))
    if changes:
        change_nftables(*changes)


def _list_table_changes(
    family: socket.AddressFamily,
    table: bytes,
    wanted: Iterable[HeldPort],
    chains: Sequence[tuple[bytes, int, int]],
) -> Iterator[tuple[int, bytes, int]]:
    kind, _, length = LAYOUTS[family]
    yield NEW_TABLE, table, CREATE
    key = {4: kind << TYPE_BITS | PORT_TYPE, 5: length + 4, 10: family}
    yield make_set(table, HELD, {3: HAS_TIMEOUTS, **key})
    for name, size in ((WAITING, MAX_WAITING_CALLS), (PASSED, 1)):
        message, settings, flags = make_set(table, name, {3: HAS_TIMEOUTS | IS_DYNAMIC, **key})
        yield message, settings + pack_attribute(9 | NESTED, pack_number(1, size)), flags
    for name, hook, priority in chains:
        rules = (*pack_probe_exemptions(), *_pack_rules(family))
        yield from fill_chain(table, name, b"filter\0", hook, priority, rules)
    yield from fill_set(table, HELD, [_pack_element(family, held) for held in wanted])


def _pack_rules(family: socket.AddressFamily) -> tuple[bytes, bytes]:
    """Build the rule that drops a first packet to a held port, and the one that notes if that has not."""
    _, offset, length = LAYOUTS[family]
    # The registers of the source and the result, the length, the mask, and what is flipped.
    mask = pack_nft_numbers(1, 1, 1) + pack_nft_value(4, bytes([SYN | ACK])) + pack_nft_value(5, bytes(1))
    expressions = (
        pack_protocol_match(socket.IPPROTO_TCP),
        pack_nft_expression("payload", pack_nft_numbers(1, TRANSPORT_HEADER, 13, 1)),
        pack_nft_expression("bitwise", mask),
        pack_comparison(bytes([SYN])),
        _pack_key(offset, length, TARGET_PORT),
        pack_nft_expression("lookup", pack_attribute(1, HELD) + pack_number(2, KEY_REGISTER)),
    )
    is_held = b"".join(expressions)
    # A waiting call repeats its packet within a lease, and so keeps its place.
    has_room = _pack_key(offset - length, length, SOURCE_PORT) + _pack_update(WAITING, LEASE_SECONDS)
    note = _pack_key(offset, length, TARGET_PORT) + _pack_update(PASSED, HOLD_SECONDS)
    return is_held + has_room + pack_verdict(DROP), is_held + note


def _pack_key(offset: int, length: int, port_offset: int) -> bytes:
    """Build the expressions that load an address and a port of the packet."""
    address = pack_nft_numbers(KEY_REGISTER, NETWORK_HEADER, offset, length)
    port = pack_nft_numbers(KEY_REGISTER + length // 4, TRANSPORT_HEADER, port_offset, 2)
    return pack_nft_expression("payload", address) + pack_nft_expression("payload", port)


def _pack_update(name: bytes, seconds: float) -> bytes:
    """Build the expression that puts the key into a set for so long, and ends its rule if that is full."""
    settings = pack_number(3, UPDATE) + pack_number(4, KEY_REGISTER) + pack_seconds(6, seconds)
    return pack_nft_expression("dynset", pack_attribute(1, name) + settings)


def _pack_element(family: int, held: HeldPort) -> bytes:
    key = socket.inet_pton(family, held.address) + struct.pack("!H2x", held.port)
    # To the kernel, a timeout that rounds to 0 is none.
    return pack_nft_value(1, key) + pack_seconds(4, min(max(held.seconds, 0.1), LEASE_SECONDS))
