"""The packet filters of a host: the rules of both variants of iptables, and those of nft."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field, replace

from overweave.agent.model.docker_insides import ENCRYPTION_TABLE, NAT_CHAIN
from overweave.agent.model.labels import HOLD_TABLES
from overweave.agent.model.routed_config import GUARD_TABLE, NAMES_TABLE
from overweave.core.command import CommandResult, Query, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import define_question
from overweave.remote.firewall import iptables, nft
from overweave.remote.firewall.rules import Table, Tool, condense_table
from overweave.remote.firewall.saved import SAVED_CHAINS_QUERY, ChainKey, parse_saved_chains

MAX_RULESET_BYTES = 1_400_000
"""How many bytes of rules are read of each kind. Rules after that are ignored. All answers of one round trip
have to fit into `ssh.exchange.MAX_OUTPUT_BYTES`."""

# Saving the rules of a variant that isn't in use would load its modules. So legacy is saved only if it has
# tables, and nft only if the host's tools use it.
# A variant without a program of its own is plain iptables, or is missing.
_IPTABLES_SAVE_SCRIPT = """\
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
_ENGINE_NAT_JUMP = re.compile(rf"^-A PREROUTING .*-j {NAT_CHAIN}$", re.MULTILINE)
_IPV6_SEPARATOR = "# The rules of ip6tables"
_SAVE_ONCE = f"""\
[ "${{overweave_saved+set}}" ] || overweave_saved=$(set -- {MAX_RULESET_BYTES} nft '{_IPV6_SEPARATOR}'
{_IPTABLES_SAVE_SCRIPT}echo .)"""
"""Shell that keeps the rules of iptables-nft for several queries. The dot preserves the last line break."""
# A listing is slow, and useless if all tables are Overweave's own, or have been saved by iptables.
_NFT_LIST_SCRIPT = f"""\
command -v nft > /dev/null || exit 0
nft list tables | while read -r _ family name; do
  case $family/$name/$overweave_saved in
  inet/{GUARD_TABLE}/* | inet/{NAMES_TABLE}/* | inet/overweave/* | ip*/{HOLD_TABLES}*) ;;
  ip/*"*$name
"*'{_IPV6_SEPARATOR}'* | ip6/*'{_IPV6_SEPARATOR}'*"*$name
"*) ;;
  *) exec nft "$2" list ruleset ;;
  esac
done | head -c "$1"
"""


def _query_with_saved_rules(script: str, *arguments: str) -> Query:
    return replace(query_script(f"{_SAVE_ONCE}\n{script}", *arguments), shared=_SAVE_ONCE)


@frozen
class Firewall:
    """The iptables and nftables rules of one host.

    - ``tool``: the variant behind the plain command `iptables`, which Docker engines use; None without that
      command.
    - ``problem``: the reason why some rules could not be read; "" if all were read.
    - ``saved``: for each chain that the host restores at boot, the file that defines it.
    - ``lacks_engine_nat``: whether iptables has no jump to the chain with the engine's published ports.
    """

    tool: Tool | None
    tables: tuple[Table, ...]
    problem: str = ""
    saved: Mapping[ChainKey, str] = field(default_factory=dict)
    lacks_engine_nat: bool = False


@define_question(
    query_script("iptables -V"),
    _query_with_saved_rules('printf %s "${overweave_saved%.}"'),
    query_script(_IPTABLES_SAVE_SCRIPT, str(MAX_RULESET_BYTES), "legacy", _IPV6_SEPARATOR),
    _query_with_saved_rules(_NFT_LIST_SCRIPT, str(MAX_RULESET_BYTES), "-j"),
    _query_with_saved_rules(_NFT_LIST_SCRIPT, str(MAX_RULESET_BYTES), "-a"),
    SAVED_CHAINS_QUERY,
)
def question(
    version: CommandResult,
    iptables_nft: CommandResult,
    iptables_legacy: CommandResult,
    nft_json: CommandResult,
    nft_text: CommandResult,
    files: CommandResult,
) -> Firewall:
    """Read a host's rules from both variants of iptables and from nft, and the rules that it restores at
    boot."""
    tool = None
    if version.ok:
        tool = Tool.IPTABLES_NFT if "nf_tables" in version.stdout else Tool.IPTABLES_LEGACY
    tables, has_engine_nat = [], False
    for result, variant in ((iptables_nft, Tool.IPTABLES_NFT), (iptables_legacy, Tool.IPTABLES_LEGACY)):
        ipv4, _, ipv6 = result.stdout.partition(f"{_IPV6_SEPARATOR}\n")
        has_engine_nat = has_engine_nat or _ENGINE_NAT_JUMP.search(ipv4) is not None
        tables += [*iptables.parse_iptables(ipv4, variant), *iptables.parse_iptables(ipv6, variant, "ip6")]
    skipped_tables = {(table.family, table.name) for table in tables if table.tool is Tool.IPTABLES_NFT}
    # The agent of a routed network compares these itself, and they drop nothing that it needs.
    skipped_tables |= {("inet", GUARD_TABLE), ("inet", NAMES_TABLE)}
    # It drops only what arrives in clear for an encrypted network, but each of its rules reads as a "maybe".
    skipped_tables |= {("ip", ENCRYPTION_TABLE), ("ip6", ENCRYPTION_TABLE)}
    problem = ""
    if any(len(result.stdout) >= MAX_RULESET_BYTES for result in (iptables_nft, iptables_legacy, nft_json)):
        problem = f"there are more than {MAX_RULESET_BYTES / 1e6:.1f} MB of rules"
    if "table " in nft_text.stdout and not nft_json.stdout.strip():
        problem = "nft is too old for JSON (before 0.9), or made without it"
    try:
        # nft shows the tables of iptables too, but not what their extensions match.
        listed = nft.parse_nft(nft_json.stdout, nft_text.stdout, skipped=skipped_tables)
        # A hold is no rule of the user's. `check` reports one that has stayed.
        tables += (table for table in listed if not table.name.startswith(HOLD_TABLES))
    except nft.Unreadable as e:
        problem = problem or str(e)
    saved = parse_saved_chains(files.stdout, tool)
    return Firewall(tool, tuple(map(condense_table, tables)), problem, saved, not has_engine_nat)
