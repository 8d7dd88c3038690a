"""The fence that keeps lost hosts out of a swarm's gossip: its unit on a host, and what the kernel drops."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import field

from overweave.core.command import CommandResult, Query, query_file
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER

UNIT = "overweave-fence.service"
FOLDER = f"{STATE_FOLDER}/fence"
SCRIPT = f"{FOLDER}/fence.sh"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
ENABLED_LINK = f"/etc/systemd/system/docker.service.wants/{UNIT}"
CHAIN = "OVERWEAVE-FENCE"

_RULE = rf"(?m)^-A {CHAIN} -s (\S+)/(?:32|128) -p (\w+) -m \w+ --([sd]port) 7946 -j DROP$"
_POLICY = r"(?m)^src (\S+)/(?:32|128) dst \S+/0 proto (\w+) ([sd]port) 7946 .* action block priority 7946 "
_PROTOCOL_NAMES = {"6": "tcp", "17": "udp"}
_GOSSIP_MATCHES = {("tcp", "dport"), ("tcp", "sport"), ("udp", "dport")}
_LIST_RULES_SCRIPT = f"""\
for tool in iptables ip6tables; do
  $tool -w 10 -t raw -C PREROUTING -j {CHAIN} > /dev/null && $tool -w 10 -t raw -S {CHAIN}
done 2> /dev/null
true
"""


@frozen
class Fence:
    """The state of the fence on a host.

    - ``files``: the text of each of the unit's files that exists, by path.
    - ``listed``: the addresses that the unit names.
    - ``in_chain``: the addresses whose gossip iptables drops.
    - ``in_policies``: those whose gossip IPsec policies block; None if the kernel has no IPsec.
    - ``watched``: whether the unit runs, and so writes lost rules again.
    - ``enabled``: whether the unit starts before the engine.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    listed: frozenset[str] = frozenset()
    in_chain: frozenset[str] = frozenset()
    in_policies: frozenset[str] | None = frozenset()
    watched: bool = False
    enabled: bool = False

    @property
    def dropped(self) -> frozenset[str]:
        """The addresses whose gossip the kernel drops."""
        return self.in_chain.union(self.in_policies or ())


def _query_if_installed(script: str) -> Query:
    return query_file(f"PATH=$PATH:/usr/sbin:/sbin\n{script}", UNIT_FILE)


def _parse_addresses(words: Iterable[str]) -> frozenset[str]:
    return frozenset(filter(None, map(normalize_ip, words)))


def _parse_dropped(pattern: str, listing: str) -> frozenset[str]:
    """Return the addresses for which a listing of the kernel has all entries that the gossip needs."""
    matches = group_by_key(
        (address, (_PROTOCOL_NAMES.get(protocol, protocol), port))
        for address, protocol, port in re.findall(pattern, listing)
    )
    return _parse_addresses(address for address, found in matches.items() if {*found} >= _GOSSIP_MATCHES)


@define_question(
    *(query_file('head -c 65536 "$1"', path) for path in (UNIT_FILE, SCRIPT)),
    _query_if_installed(_LIST_RULES_SCRIPT),
    _query_if_installed("ip -o xfrm policy list dir in"),
    _query_if_installed(
        f"systemctl show --value -p SubState {UNIT}; [ ! -e {ENABLED_LINK} ] || echo enabled"
    ),
)
def question(
    unit: CommandResult,
    script: CommandResult,
    rules: CommandResult,
    policies: CommandResult,
    state: CommandResult,
) -> Fence:
    """Read whose gossip the host should drop, and whose it does."""
    return Fence(
        files={path: file.stdout for path, file in ((UNIT_FILE, unit), (SCRIPT, script)) if file.stdout},
        listed=_parse_addresses(" ".join(re.findall(r"(?m)^ExecStart=.*", unit.stdout)).split()),
        in_chain=_parse_dropped(_RULE, rules.stdout),
        in_policies=_parse_dropped(_POLICY, policies.stdout) if policies.ok else None,
        watched="running" in state.stdout.split(),
        enabled="enabled" in state.stdout.split(),
    )
