"""The packet filters of a host: the rules of both variants of iptables, and those of nft."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.agent.routed_config import GUARD_TABLE, NAMES_TABLE
from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen
from overweave.remote.firewall import iptables, nft
from overweave.remote.firewall.rules import Table, Tool, condensed
from overweave.remote.firewall.saved import SAVED, Key, parse_saved

from .question import asks

LIMIT = 1_400_000
"""How many bytes of rules are read of each kind. Rules after that are ignored. All answers of one round trip
have to fit into `ssh.exchange.OUTPUT_LIMIT`."""

# Saving the rules of a variant that isn't in use would load its modules. So legacy is saved only if it has
# tables, and nft only if the host's tools use it.
# A variant without a program of its own is plain iptables, or is missing.
_SAVE = """\
save() { # iptables or ip6tables, and the variant
  [ "$2" = nft ] || read -r _ 2>/dev/null < "/proc/net/${1%tables}_tables_names" || return 0
  if command -v "$1-$2-save" >/dev/null; then "$1-$2-save"
  elif iptables -V | grep -q nf_tables; then test "$2" != nft || "$1-save"
  else test "$2" != legacy || "$1-save"
  fi
}
[ "$2" = legacy ] || test -e /sys/module/nf_tables || iptables -V | grep -q nf_tables || exit 0
{ save iptables "$2"; echo "$3"; save ip6tables "$2"; } | head -c "$1"
"""
_IPV6 = "# The rules of ip6tables"
_NFT = 'command -v nft >/dev/null || exit 0; nft "$2" list ruleset | head -c "$1"'


@frozen
class Firewall:
    """``tool`` is the variant behind the plain command `iptables`, which engines use. None without that
    command.

    ``problem`` says why some rules could not be read, "" if all could. ``saved`` has the chains that the
    host restores at boot, with the file that defines each.
    """

    tool: Tool | None
    tables: tuple[Table, ...]
    problem: str = ""
    saved: Mapping[Key, str] = field(default_factory=dict)


@asks(
    query_script("iptables -V"),
    query_script(_SAVE, str(LIMIT), "nft", _IPV6),
    query_script(_SAVE, str(LIMIT), "legacy", _IPV6),
    query_script(_NFT, str(LIMIT), "-j"),
    query_script(_NFT, str(LIMIT), "-a"),
    SAVED,
)
def question(
    version: Result, of_nft: Result, of_legacy: Result, as_json: Result, listing: Result, files: Result
) -> Firewall:
    tool = None
    if version.ok:
        tool = Tool.IPTABLES_NFT if "nf_tables" in version.stdout else Tool.IPTABLES_LEGACY
    tables = []
    for result, variant in ((of_nft, Tool.IPTABLES_NFT), (of_legacy, Tool.IPTABLES_LEGACY)):
        ipv4, _, ipv6 = result.stdout.partition(f"{_IPV6}\n")
        tables += [*iptables.parse_iptables(ipv4, variant), *iptables.parse_iptables(ipv6, variant, "ip6")]
    shown = {(table.family, table.name) for table in tables if table.tool is Tool.IPTABLES_NFT}
    # The agent of a routed network compares these itself, and they drop nothing that it needs.
    shown |= {("inet", GUARD_TABLE), ("inet", NAMES_TABLE)}
    problem = ""
    if any(len(result.stdout) >= LIMIT for result in (of_nft, of_legacy, as_json)):
        problem = f"there are more than {LIMIT / 1e6:.1f} MB of rules"
    if "table " in listing.stdout and not as_json.stdout.strip():
        problem = "nft is too old for JSON (before 0.9), or made without it"
    try:
        # nft shows the tables of iptables too, but not what their extensions match.
        natives = nft.parse_nft(as_json.stdout, listing.stdout)
        tables += [table for table in natives if (table.family, table.name) not in shown]
    except nft.Unreadable as e:
        problem = problem or str(e)
    return Firewall(tool, tuple(map(condensed, tables)), problem, parse_saved(files.stdout, tool))
