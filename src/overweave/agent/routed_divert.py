"""Has nftables divert the host's own DNS queries for known names to the agent.

The host's other queries never depend on the agent. Containers don't need this: see `routed_redirect`.

A rule for each length of a name looks its parts up in sets, 16 bytes at a time, so the number of names does
not matter. A name that is made up of parts of others is diverted, too, and gets "no such name".
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .commands import run
from .dns_server import AAAA, PTR, A
from .netlink import NESTED, attribute, change_nftables, set_named
from .routed_config import DNS_PORT, MARK, NAMES_TABLE, Config
from .routed_guard import chain, replacing
from .routed_names import LONGEST_HOST_NAME

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

PART, FLAGS_BIT, NAME_BIT = 16, 80, 160
UPPER_CASE = bytes(byte & 0xDF for byte in range(256))
ZONE = 53
"""With a plain mark, a question that reuses a source port would inherit the NAT of an earlier one."""
TCP_SECONDS = 3
"""A SYN has no name. So all TCP questions of a client are diverted for so long after a truncated answer."""
NEW_ELEMENTS, DELETE_ELEMENTS, AT_ONCE = 12, 14, 1000


def parts_of(names: Iterable[bytes]) -> set[bytes]:
    return {name[at : at + PART].translate(UPPER_CASE) for name in names for at in range(0, len(name), PART)}


def servers(config: Config) -> tuple[str, str]:
    """Where the agent answers questions over IPv4 and over IPv6."""
    first, second, *_ = (*config.gateways(config.number), "::1")
    return first, second


def _rule(length: int) -> str:
    sizes = ((at, min(PART, length - at)) for at in range(0, length, PART))
    parts = (f"@th,{NAME_BIT + 8 * at},{8 * size} & 0x{'df' * size} @part{size}" for at, size in sizes)
    return f"@th,{NAME_BIT + 8 * length},24 @kinds {' '.join(parts)} ct original zone set {ZONE} accept"


def table(config: Config) -> str:
    """Render the transaction that replaces the table, with empty sets of names."""
    chains = [
        chain("known", [_rule(length) for length in range(2, LONGEST_HOST_NAME + 1)]),
        chain("divert", _render_destination_nat(config)),
        chain("of_host", _render_query_selection(), "filter hook output priority -300"),
        chain("nat_of_host", ["jump divert"], "nat hook output priority -101"),
    ]
    return replacing(NAMES_TABLE, [*_render_sets(), *chains])


def _render_sets() -> Iterator[str]:
    """Yield the sets of name parts, of query types, and of clients that got a truncated answer."""
    for size in range(1, PART + 1):
        yield f"set part{size} {{ typeof @th,{NAME_BIT},{8 * size}; }}"
    yield f"set kinds {{ typeof @th,{NAME_BIT},24; elements = {{ {A}, {AAAA}, {PTR} }}; }}"
    yield f"set large_ip {{ type ipv4_addr; flags dynamic,timeout; timeout {TCP_SECONDS}s; }}"
    yield f"set large_ip6 {{ type ipv6_addr; flags dynamic,timeout; timeout {TCP_SECONDS}s; }}"


def _render_query_selection() -> Iterator[str]:
    """Yield the rules that look a query's name up, and that record who gets a truncated answer."""
    # A recursive resolver's own queries don't ask for recursion, and may be for a top-level domain.
    yield f"udp dport 53 meta mark & {MARK:#x} == 0 @th,{FLAGS_BIT},8 & 0xf9 == 1 jump known"
    for ip in ("ip", "ip6"):
        yield f"udp sport {DNS_PORT} @th,{FLAGS_BIT},8 & 2 == 2 update @large_{ip} {{ {ip} daddr }}"


def _render_destination_nat(config: Config) -> Iterator[str]:
    """Yield the rules that send the selected queries to the agent."""
    for ip, family, server in zip(("ip", "ip6"), ("ipv4", "ipv6"), servers(config)):
        agent = f"[{server}]:{DNS_PORT}" if ":" in server else f"{server}:{DNS_PORT}"
        yield f"meta nfproto {family} udp dport 53 ct original zone {ZONE} dnat {ip} to {agent}"
        yield f"tcp dport 53 {ip} saddr @large_{ip} meta mark & {MARK:#x} == 0 dnat {ip} to {agent}"


def is_installed() -> bool:
    try:
        return "dnat" in run("nft", "list", "chain", "inet", NAMES_TABLE, "divert")
    except OSError:
        return False


def _by_size(parts: Collection[bytes]) -> dict[int, list[bytes]]:
    by_size: dict[int, list[bytes]] = {}
    for part in parts:
        by_size.setdefault(len(part), []).append(part)
    return by_size


def install(config: Config, parts: set[bytes]) -> None:
    """Raises `OSError`."""
    elements = (
        f"add element inet {NAMES_TABLE} part{size} {{ {', '.join(f'0x{part.hex()}' for part in its)} }}\n"
        for size, its in _by_size(parts).items()
    )
    run("nft", "-f", "-", text=table(config) + "".join(elements))


def update(installed: set[bytes], parts: set[bytes]) -> None:
    """By netlink: each host does this for each container of the fleet, and `nft` would first read all rules.
    Raises `OSError`."""
    for kind, changed in ((NEW_ELEMENTS, parts - installed), (DELETE_ELEMENTS, installed - parts)):
        for size, its in _by_size(changed).items():
            for first in range(0, len(its), AT_ONCE):
                change_nftables((kind, _elements(f"part{size}", its[first : first + AT_ONCE]), 0))


def _elements(name: str, keys: Iterable[bytes]) -> bytes:
    """As in linux/netfilter/nf_tables.h: table, set, and a list of elements, each with its key's value."""
    listed = b"".join(attribute(1 | NESTED, attribute(1 | NESTED, attribute(1, key))) for key in keys)
    return set_named(NAMES_TABLE, name) + attribute(3 | NESTED, listed)
