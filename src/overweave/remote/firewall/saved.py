"""The chains that a host restores at boot, and from which files."""

from __future__ import annotations

import re
from collections.abc import Iterator

from overweave.core.command import query_script

from .rules import Tool

ChainKey = tuple[Tool, str, str, str]
"""A chain: the tool, family and name of its table, and its own name."""

# Of each kind, Debian's unit and file come first, then RHEL's. nft's files may include others.
_SCRIPT = """\
enabled() { for link in /etc/systemd/system/*.wants/"$1".service; do [ -e "$link" ] && return; done; false; }
nft_lines() {
  grep -E '^[[:space:]]*((add|create) +)?(table|chain) ' "$1"
  [ "$2" -lt 3 ] || return
  for file in $(sed -n 's/^[[:space:]]*include *"\\(.*\\)".*/\\1/p' "$1"); do
    (nft_lines "$file" $(($2 + 1)))
  done
}
show() { # UNIT FAMILY FILE
  enabled "$1" && [ -f "$3" ] || return
  echo "= $2 $3"
  if [ "$2" = nft ]; then nft_lines "$3" 0; else grep '^[*:]' "$3"; fi
  true
}
cd /etc
{
  show netfilter-persistent ip /etc/iptables/rules.v4 || show iptables ip /etc/sysconfig/iptables
  show netfilter-persistent ip6 /etc/iptables/rules.v6 || show ip6tables ip6 /etc/sysconfig/ip6tables
  show nftables nft /etc/nftables.conf || show nftables nft /etc/sysconfig/nftables.conf
} 2> /dev/null | head -c 100000
"""
SAVED_CHAINS_QUERY = query_script(_SCRIPT)
_NAME = r"([\w.-]+)"
_FAMILY = r"(?:(ip6?|inet|netdev|arp|bridge) +)?"
_TABLE = re.compile(rf"\s*(?:(?:add|create) +)?table +{_FAMILY}{_NAME}")
_CHAIN = re.compile(rf"\s*chain +{_NAME}\s*(?:{{|$)")
_ADDED_CHAIN = re.compile(rf"\s*(?:add|create) +chain +{_FAMILY}{_NAME} +{_NAME}")


def parse_saved_chains(text: str, tool: Tool | None) -> dict[ChainKey, str]:
    """Map each firewall chain to the file that restores it at boot, from the output of
    `SAVED_CHAINS_QUERY`.

    ``tool`` is the host's default iptables variant (legacy or nft), which the boot services use. Only
    chains that a file declares are included: adding a rule for any other chain would make the whole file
    fail to load.
    """
    saved: dict[ChainKey, str] = {}
    for section in f"\n{text}".split("\n= ")[1:]:
        head, *lines = section.split("\n")
        kind, _, file = head.partition(" ")
        if kind == "nft":
            saved |= {(Tool.NFT, *chain): file for chain in _parse_nft_chains(lines)}
        elif tool:
            saved |= {(tool, kind, *chain): file for chain in _parse_iptables_chains(lines)}
    return saved


def _parse_nft_chains(lines: list[str]) -> Iterator[tuple[str, str, str]]:
    """Yield the family, table and name of each chain that an nftables configuration declares."""
    family = table = ""
    for line in lines:
        if match := _TABLE.match(line):
            family, table = match[1] or "ip", match[2]
        elif match := _CHAIN.match(line):
            yield family, table, match[1]
        elif match := _ADDED_CHAIN.match(line):
            yield match[1] or "ip", match[2], match[3]


def _parse_iptables_chains(lines: list[str]) -> Iterator[tuple[str, str]]:
    """Yield the table and name of each chain that an iptables-save file declares."""
    table = ""
    for line in lines:
        if match := re.match(rf"\*{_NAME}", line):
            table = match[1]
        elif match := re.match(rf":{_NAME} ", line):
            yield table, match[1]
