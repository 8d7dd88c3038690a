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
    from collections.abc import Collection, Iterable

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
    sets = [f"set part{size} {{ typeof @th,{NAME_BIT},{8 * size}; }}" for size in range(1, PART + 1)]
    sets += [f"set kinds {{ typeof @th,{NAME_BIT},24; elements = {{ {A}, {AAAA}, {PTR} }}; }}"]
    # A recursive resolver's own questions don't ask for recursion, and may be for a top-level domain.
    questions = f"udp dport 53 meta mark & {MARK:#x} == 0 @th,{FLAGS_BIT},8 & 0xf9 == 1 jump known"
    truncated, divert = [], []
    for ip, family, server in zip(("ip", "ip6"), ("ipv4", "ipv6"), servers(config)):
        sets += [f"set large_{ip} {{ type {family}_addr; flags dynamic,timeout; timeout {TCP_SECONDS}s; }}"]
        truncated += [f"udp sport {DNS_PORT} @th,{FLAGS_BIT},8 & 2 == 2 update @large_{ip} {{ {ip} daddr }}"]
        to = f"dnat {ip} to {f'[{server}]' if ':' in server else server}:{DNS_PORT}"
        divert += [
            f"meta nfproto {family} udp dport 53 ct original zone {ZONE} {to}",
            f"tcp dport 53 {ip} saddr @large_{ip} meta mark & {MARK:#x} == 0 {to}",
        ]
    chains = [
        chain("known", [_rule(length) for length in range(2, LONGEST_HOST_NAME + 1)]),
        chain("divert", divert),
        chain("of_host", [questions, *truncated], "filter hook output priority -300"),
        chain("nat_of_host", ["jump divert"], "nat hook output priority -101"),
    ]
    return replacing(NAMES_TABLE, [*sets, *chains])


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
