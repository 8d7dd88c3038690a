"""A host's part of a routed network: its files, its agent, and what its kernel lacks."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from dataclasses import field
from functools import lru_cache
from typing import TYPE_CHECKING

from overweave.agent.policy import CLOSED, MOST_BYTES, POLICY_FILE, Rule, parse_policy
from overweave.agent.policy import GATE_FILE as GATE_FILE
from overweave.agent.records import parse
from overweave.agent.routed_config import VXLAN, Config, parse_config
from overweave.agent.routed_errors import MAX_MESSAGE_LENGTH, parse_errors
from overweave.core.command import Result, query_file
from overweave.core.frozen import frozen
from overweave.core.printable import one_line

from .before import FOLDER as STATE_FOLDER
from .question import asks
from .service import ServiceFacts, service_fields, service_queries

if TYPE_CHECKING:
    from .bgp import BgpFacts

NAME = "overweave-routed"
UNIT = f"{NAME}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
RUN_FOLDER = f"/run/{NAME}"
FOLDER = f"{STATE_FOLDER}/routed"
START, PROGRAM, CONFIG, KEY = (f"{FOLDER}/{name}" for name in ("start.sh", "agent.py", "config.json", "key"))
SUBNETS = f"{FOLDER}/tunnel.sed"
"""The tunnel edits its list of peers with this script, which adds their slices."""
FILES = (START, PROGRAM, CONFIG, SUBNETS, UNIT_FILE)
POLICY, GATE = POLICY_FILE, "overweave-policy.service"
REVISION = f"{FOLDER}/policy.revision"
"""Has a number that grows with each change of the policy, and the digest of the policy that it counts for."""
DIGESTED = (*FILES, POLICY, GATE_FILE)
CHECK_FAILED = "the check has failed"
BGP_FOLDER = f"{STATE_FOLDER}/bgp"


@frozen
class RoutedFacts(ServiceFacts):
    """``config`` is None if its file is missing or damaged. ``gaps`` says what the kernel lacks. ``unheard``
    says, by the number of a peer's slice, why the agent does not hear it. ``policy`` has the rules that it
    enforces, and with ``gate_enabled`` the engine does not start without them. ``bgp`` is only asked for if
    the inventory or the settings have BGP, or a host ``has_bgp_files``. ``errors`` are those that the agent
    has now, or had when it ended."""

    config: Config | None = None
    gaps: tuple[str, ...] = ()
    unheard: Mapping[int, str] = field(default_factory=dict)
    policy: tuple[Rule, ...] = ()
    gate_enabled: bool = False
    has_bgp_files: bool = False
    bgp: BgpFacts | None = None
    errors: tuple[str, ...] = ()
    is_startable: bool = True
    """False if its program fails to check the kernel, or prints not even an empty line."""
    revision: int = 0
    """That of its policy; 0 if it has none, or if somebody has edited the policy on the host."""

    @property
    def has_vxlan(self) -> bool:
        return self.config is not None and self.config.mode == VXLAN

    def is_of(self, network: str) -> bool:
        """A host has at most one routed network."""
        return self.there and (self.config is None or self.config.network == network)


def config_of(text: str) -> Config | None:
    try:
        return parse_config(text)
    except ValueError:
        return None


@lru_cache(maxsize=4)
def policy_of(text: str) -> tuple[Rule, ...]:
    """Usually all hosts have the same."""
    try:
        return parse_policy(text) if text else ()
    except ValueError:
        return CLOSED


def digest_policy(text: str) -> str:
    """Return what tells policies apart in plans and audit logs: the start of their file's SHA-256."""
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def _parse_revision(text: str, policy: str) -> int:
    match = re.fullmatch(rf"([0-9]{{1,9}}) {digest_policy(policy)}\n", text)
    return int(match[1]) if match else 0


def _unheard(text: str) -> dict[int, str]:
    try:
        return {int(number): one_line(why, 100) for number, why in parse(text)["unheard"].items()}
    except (ValueError, TypeError, LookupError, AttributeError):
        return {}


SETTINGS = query_file('head -c 1048576 "$1"', CONFIG)
RULES = query_file(f'head -c {MOST_BYTES} "$1"', POLICY)


@asks(
    SETTINGS,
    query_file(f'(sh "$1" check 2>&1 || echo {CHECK_FAILED}) | head -c 8192', START),
    query_file('head -c 262144 "$1" | tr -s " "', f"{RUN_FOLDER}/state.json"),
    RULES,
    query_file('head -c 100 "$1"', REVISION),
    query_file("echo yes", f"/etc/systemd/system/docker.service.requires/{GATE}"),
    query_file("echo yes", BGP_FOLDER),
    *service_queries(UNIT_FILE, KEY, DIGESTED),
)
def question(
    config: Result,
    gaps: Result,
    state: Result,
    policy: Result,
    revision: Result,
    gate: Result,
    bgp: Result,
    *service: Result,
) -> RoutedFacts:
    return RoutedFacts(
        **service_fields(DIGESTED, *service),
        config=config_of(config.stdout),
        gaps=tuple(one_line(line, 200) for line in re.findall(r".+", gaps.stdout) if line != CHECK_FAILED),
        unheard=_unheard(state.stdout),
        errors=tuple(one_line(why, MAX_MESSAGE_LENGTH) for why in parse_errors(state.stdout).values()),
        is_startable=bool(gaps.stdout) and CHECK_FAILED not in gaps.stdout,
        policy=policy_of(policy.stdout) or (CLOSED if gate.stdout else ()),
        revision=_parse_revision(revision.stdout, policy.stdout),
        gate_enabled=bool(gate.stdout),
        has_bgp_files=bool(bgp.stdout),
    )
