"""Has nftables divert the host's own DNS queries for known names to the agent.

The host's other queries never depend on the agent. Containers don't need this: see `dns_redirect`.

A rule for each length of a name looks its parts up in sets, 16 bytes at a time, so the number of names does
not matter. A name that is made up of parts of others is diverted, too, and gets "no such name".
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from overweave.agent.linux.commands import run_command
from overweave.agent.linux.netlink import NESTED, change_nftables, pack_attribute, pack_nft_set_header
from overweave.agent.model.routed_config import DNS_PORT, MARK, NAMES_TABLE, RoutedConfig

from .dns_server import AAAA, PTR, A
from .names import MAX_HOST_NAME_BYTES
from .nft_text import format_nft_chain, render_replace_table

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

PART_BYTES, FLAGS_BIT, NAME_BIT = 16, 80, 160
UPPER_CASE = bytes(byte & 0xDF for byte in range(256))
CONNTRACK_ZONE = 53
"""The conntrack zone of diverted queries. With a plain mark, a query that reuses a source port would inherit
the NAT of an earlier one."""
TCP_SECONDS = 3
"""How long all TCP queries of a client are diverted after a truncated answer. A SYN has no name to match."""
NEW_ELEMENTS, DELETE_ELEMENTS, ELEMENTS_PER_BATCH = 12, 14, 1000


def split_name_parts(names: Iterable[bytes]) -> set[bytes]:
    """Split encoded DNS names into the case-folded parts of up to 16 bytes that the nftables sets hold."""
    return {
        name[offset : offset + PART_BYTES].translate(UPPER_CASE)
        for name in names
        for offset in range(0, len(name), PART_BYTES)
    }


def get_agent_dns_addresses(config: RoutedConfig) -> tuple[str, str]:
    """Return the IPv4 and the IPv6 address at which the agent answers the host's queries."""
    ipv4, ipv6, *_ = (*config.gateways(config.number), "::1")
    return ipv4, ipv6


def _build_name_rule(length: int) -> str:
    """Return the nftables rule that matches queries for known names of this encoded length."""
    sizes = ((offset, min(PART_BYTES, length - offset)) for offset in range(0, length, PART_BYTES))
    parts = (
        f"@th,{NAME_BIT + 8 * offset},{8 * size} & 0x{'df' * size} @part{size}" for offset, size in sizes
    )
    return (
        f"@th,{NAME_BIT + 8 * length},24 @kinds {' '.join(parts)} ct original zone set "
        f"{CONNTRACK_ZONE} accept"
    )


def render_divert_table(config: RoutedConfig) -> str:
    """Return the nftables table that diverts the host's DNS queries, without any names yet."""
    chains = [
        format_nft_chain("known", [_build_name_rule(length) for length in range(2, MAX_HOST_NAME_BYTES + 1)]),
        format_nft_chain("divert", _render_destination_nat(config)),
        format_nft_chain("of_host", _render_query_selection(), "filter hook output priority -300"),
        format_nft_chain("nat_of_host", ["jump divert"], "nat hook output priority -101"),
    ]
    return render_replace_table(NAMES_TABLE, [*_render_sets(), *chains])


def _render_sets() -> Iterator[str]:
    """Yield the nftables sets for chunks of container names, for DNS query types, and for clients that got a
    truncated answer."""
    for size in range(1, PART_BYTES + 1):
        yield f"set part{size} {{ typeof @th,{NAME_BIT},{8 * size}; }}"
    yield f"set kinds {{ typeof @th,{NAME_BIT},24; elements = {{ {A}, {AAAA}, {PTR} }}; }}"
    yield f"set large_ip {{ type ipv4_addr; flags dynamic,timeout; timeout {TCP_SECONDS}s; }}"
    yield f"set large_ip6 {{ type ipv6_addr; flags dynamic,timeout; timeout {TCP_SECONDS}s; }}"


def _render_query_selection() -> Iterator[str]:
    """Yield the nftables rules that match the host's DNS queries against container names, and that note
    clients with a truncated answer so that their TCP retry is diverted too."""
    # A recursive resolver's own queries don't ask for recursion, and may be for a top-level domain.
    yield f"udp dport 53 meta mark & {MARK:#x} == 0 @th,{FLAGS_BIT},8 & 0xf9 == 1 jump known"
    for ip in ("ip", "ip6"):
        yield f"udp sport {DNS_PORT} @th,{FLAGS_BIT},8 & 2 == 2 update @large_{ip} {{ {ip} daddr }}"


def _render_destination_nat(config: RoutedConfig) -> Iterator[str]:
    """Yield the rules that send the selected queries to the agent."""
    for ip, family, server in zip(("ip", "ip6"), ("ipv4", "ipv6"), get_agent_dns_addresses(config)):
        agent = f"[{server}]:{DNS_PORT}" if ":" in server else f"{server}:{DNS_PORT}"
        yield f"meta nfproto {family} udp dport 53 ct original zone {CONNTRACK_ZONE} dnat {ip} to {agent}"
        yield f"tcp dport 53 {ip} saddr @large_{ip} meta mark & {MARK:#x} == 0 dnat {ip} to {agent}"


def is_divert_table_installed() -> bool:
    """Return whether nftables has the rules that divert the host's DNS queries to the agent."""
    try:
        return "dnat" in run_command("nft", "list", "chain", "inet", NAMES_TABLE, "divert")
    except OSError:
        return False


def _group_by_size(parts: Collection[bytes]) -> dict[int, list[bytes]]:
    by_size: dict[int, list[bytes]] = {}
    for part in parts:
        by_size.setdefault(len(part), []).append(part)
    return by_size


def install_divert_table(config: RoutedConfig, parts: set[bytes]) -> None:
    """Replace the nftables table that diverts the host's DNS queries for container names to the agent.
    ``parts`` are those names in chunks of up to 16 bytes. Raises `OSError`."""
    elements = (
        f"add element inet {NAMES_TABLE} part{size} "
        f"{{ {', '.join(f'0x{part.hex()}' for part in same_size)} }}\n"
        for size, same_size in _group_by_size(parts).items()
    )
    run_command("nft", "-f", "-", text=render_divert_table(config) + "".join(elements))


def update_diverted_names(installed: set[bytes], parts: set[bytes]) -> None:
    """Update the nftables sets of container names whose DNS queries are diverted to the agent.

    ``installed`` is their current content and ``parts`` the wanted content, both from `split_name_parts`.
    This runs for each container change in the fleet, so it uses netlink: `nft` would first read all rules.
    Raises `OSError`.
    """
    for kind, changed in ((NEW_ELEMENTS, parts - installed), (DELETE_ELEMENTS, installed - parts)):
        for size, same_size in _group_by_size(changed).items():
            for first in range(0, len(same_size), ELEMENTS_PER_BATCH):
                change_nftables(
                    (
                        kind,
                        _pack_set_elements(f"part{size}", same_size[first : first + ELEMENTS_PER_BATCH]),
                        0,
                    )
                )


def _pack_set_elements(name: str, keys: Iterable[bytes]) -> bytes:
    """Build the netlink body with the table, the set and one element for each key, as in
    linux/netfilter/nf_tables.h."""
    listed = b"".join(
        pack_attribute(1 | NESTED, pack_attribute(1 | NESTED, pack_attribute(1, key))) for key in keys
    )
    return pack_nft_set_header(NAMES_TABLE, name) + pack_attribute(3 | NESTED, listed)
