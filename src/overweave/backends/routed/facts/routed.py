"""A host's part of a routed network: its files, its agent, and what its kernel lacks."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from dataclasses import field
from functools import lru_cache
from typing import TYPE_CHECKING

from overweave.agent.model.policy import (
    DENY_ALL_RULES,
    GATE_FILE,
    MAX_POLICY_BYTES,
    POLICY_FILE,
    Rule,
    parse_policy,
)
from overweave.agent.model.record_json import load_json_text
from overweave.agent.model.routed_config import LEDGER_NAME, VXLAN, RoutedConfig, parse_routed_config
from overweave.agent.routed.errors import MAX_MESSAGE_LENGTH, parse_errors
from overweave.core.command import CommandResult, query_file
from overweave.core.frozen import frozen
from overweave.core.model import ROUTED_SERVICE
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER
from overweave.remote.facts.system.service import (
    NetworkAgentFacts,
    build_service_queries,
    parse_service_fields,
)

if TYPE_CHECKING:
    from .bgp import BgpFacts

NAME = ROUTED_SERVICE
UNIT = f"{NAME}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
RUN_FOLDER = f"/run/{NAME}"
FOLDER = f"{STATE_FOLDER}/routed"
START, PROGRAM, CONFIG, KEY = (f"{FOLDER}/{name}" for name in ("start.sh", "agent.py", "config.json", "key"))
TUNNEL_SED_SCRIPT = f"{FOLDER}/tunnel.sed"
"""The tunnel edits its list of peers with this script, which adds their slices."""
LEDGER = f"{FOLDER}/{LEDGER_NAME}"
FILES = (START, PROGRAM, CONFIG, LEDGER, TUNNEL_SED_SCRIPT, UNIT_FILE)
POLICY, GATE = POLICY_FILE, "overweave-policy.service"
POLICY_REVISION_FILE = f"{FOLDER}/policy.revision"
"""The file with a number that grows with each change of the policy, and the digest of the policy that the
number belongs to."""
DIGESTED_FILES = (*FILES, POLICY, GATE_FILE)
CHECK_FAILED = "the check has failed"
BGP_FOLDER = f"{STATE_FOLDER}/bgp"


@frozen
class RoutedFacts(NetworkAgentFacts):
    """The state of the routed network (one bridge per host, with routes between them) and its agent on one
    host.

    - ``config``: the agent's configuration; None if its file is missing or damaged.
    - ``gaps``: descriptions of what the kernel lacks of the wanted setup.
    - ``unheard``: the reason why the agent receives nothing from a peer, by the number of the peer's subnet.
    - ``policy``: the access rules that the agent enforces.
    - ``gate_enabled``: whether the Docker engine is kept from starting without those rules.
    - ``bgp``: the state of BGP. It is gathered only if the inventory or the settings have BGP, or a host has
      BGP files (``has_bgp_files``); otherwise None.
    - ``errors``: the agent's current errors, or its last errors if it has ended.
    """

    config: RoutedConfig | None = None
    gaps: tuple[str, ...] = ()
    unheard: Mapping[int, str] = field(default_factory=dict)
    policy: tuple[Rule, ...] = ()
    gate_enabled: bool = False
    has_bgp_files: bool = False
    bgp: BgpFacts | None = None
    errors: tuple[str, ...] = ()
    is_startable: bool = True
    """Whether the agent can start. False if its check of the kernel fails, or prints not even an empty
    line."""
    revision: int = 0
    """The revision of the host's policy; 0 if it has none, or if somebody has edited the policy on the
    host."""

    @property
    def advertised(self) -> str:
        return self.config.local_member.address if self.config else ""

    @property
    def has_vxlan(self) -> bool:
        """Whether the routed network is configured to carry packets between hosts in VXLAN."""
        return self.config is not None and self.config.mode == VXLAN

    def belongs_to_network(self, network: str) -> bool:
        """Return whether the host is set up for this routed network. A host has at most one, so an unreadable
        configuration counts as a match."""
        return self.there and (self.config is None or self.config.network == network)


def parse_config_or_none(text: str, ledger: str = "") -> RoutedConfig | None:
    """Parse the routed network agent's config.json and its ledger; None if they are invalid."""
    try:
        return parse_routed_config(text, ledger)
    except ValueError:
        return None


@lru_cache(maxsize=4)
def parse_policy_or_closed(text: str) -> tuple[Rule, ...]:
    """Parse a policy file, falling back to `DENY_ALL_RULES` if it is damaged. The result is cached, because
    usually all hosts have the same policy."""
    try:
        return parse_policy(text) if text else ()
    except ValueError:
        return DENY_ALL_RULES


def digest_policy(text: str) -> str:
    """Return the first 12 hex digits of a policy file's SHA-256, which identify the policy in plans and audit
    logs."""
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def _parse_revision(text: str, policy: str) -> int:
    """Return the number in the policy's revision file; 0 if the file is malformed or its digest does not
    match the text ``policy``."""
    match = re.fullmatch(rf"([0-9]{{1,9}}) {digest_policy(policy)}\n", text)
    return int(match[1]) if match else 0


def _parse_unheard_peers(state_json: str) -> dict[int, str]:
    """Parse from the agent's state.json why it receives nothing from some peer hosts, keyed by the number of
    each peer's subnet."""
    try:
        return {
            int(slice_number): to_safe_line(reason, 100)
            for slice_number, reason in load_json_text(state_json)["unheard"].items()
        }
    except (ValueError, TypeError, LookupError, AttributeError):
        return {}


CONFIG_QUERY = query_file('head -c 1048576 "$1"', CONFIG)
POLICY_QUERY = query_file(f'head -c {MAX_POLICY_BYTES} "$1"', POLICY)


@define_question(
    CONFIG_QUERY,
    query_file('head -c 1048576 "$1"', LEDGER),
    query_file(f'(sh "$1" check 2>&1 || echo {CHECK_FAILED}) | head -c 8192', START),
    query_file('head -c 262144 "$1" | tr -s " "', f"{RUN_FOLDER}/state.json"),
    POLICY_QUERY,
    query_file('head -c 100 "$1"', POLICY_REVISION_FILE),
    query_file("echo yes", f"/etc/systemd/system/docker.service.requires/{GATE}"),
    query_file("echo yes", BGP_FOLDER),
    *build_service_queries(UNIT_FILE, KEY, DIGESTED_FILES),
)
def question(
    config: CommandResult,
    ledger: CommandResult,
    gaps: CommandResult,
    state: CommandResult,
    policy: CommandResult,
    revision: CommandResult,
    gate: CommandResult,
    bgp: CommandResult,
    *service: CommandResult,
) -> RoutedFacts:
    """Read the state of the service that maintains a host's routed network: its configuration, access
    policy, errors and systemd state, and the parts of its setup that are missing from the kernel."""
    return RoutedFacts(
        **parse_service_fields(DIGESTED_FILES, *service),
        config=parse_config_or_none(config.stdout, ledger.stdout),
        gaps=tuple(
            to_safe_line(line, 200) for line in re.findall(r".+", gaps.stdout) if line != CHECK_FAILED
        ),
        unheard=_parse_unheard_peers(state.stdout),
        errors=tuple(
            to_safe_line(message, MAX_MESSAGE_LENGTH) for message in parse_errors(state.stdout).values()
        ),
        is_startable=bool(gaps.stdout) and CHECK_FAILED not in gaps.stdout,
        policy=parse_policy_or_closed(policy.stdout) or (DENY_ALL_RULES if gate.stdout else ()),
        revision=_parse_revision(revision.stdout, policy.stdout),
        gate_enabled=bool(gate.stdout),
        has_bgp_files=bool(bgp.stdout),
    )
