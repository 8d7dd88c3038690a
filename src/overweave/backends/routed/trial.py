"""Whether each host can load the packet filters of a routed network, and what it lacks if not."""

from __future__ import annotations

import contextlib
import hashlib
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache

from overweave.agent.model.record_json import load_json_text
from overweave.agent.model.routed_config import GUARD_TABLE, NAMES_TABLE, POLICY_TABLE
from overweave.agent.routed import filter_trial as trials
from overweave.agent.routed.errors import NFT_CRASH, NFT_CRASH_CAUSE, NFT_CRASH_FIX
from overweave.checks.preflight.kernel import advise_modules
from overweave.core.findings import Finding, error, note, warning
from overweave.core.printable import to_safe_line
from overweave.fleet.networks import list_networks
from overweave.fleet.session import Session
from overweave.remote.agent import AgentProgram, bundle_program
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from . import policy
from .facts.routed import RoutedFacts
from .network import get_effective_mode

TRIAL_TIMEOUT_SECONDS = 30
MIN_NFT_VERSION, MIN_KERNEL_VERSION = (0, 9, 8), (5, 2)
FILTERS = {
    trials.GUARD: (f"the table {GUARD_TABLE}", "nf_tables nft_ct nft_nat nft_masq nft_chain_nat"),
    trials.NAMES: (f"the table {NAMES_TABLE}", "nf_tables nft_ct nft_nat nft_chain_nat"),
    trials.POLICY: (f"the tables {POLICY_TABLE}", "nf_tables nft_ct nft_reject_inet bridge"),
    trials.REDIRECT: ("the rule that leads containers' DNS queries to the agent", "nft_ct nft_tproxy"),
    trials.IPTABLES: ("our rules of iptables", "iptable_filter"),
    trials.IP6TABLES: ("our rules of ip6tables", "ip6table_filter"),
}
"""By trial: what it loads, and the kernel modules that this needs."""


@dataclass
class FilterTrialReport:
    """The result of test-loading the packet filters on a host, with the host's nft and kernel versions.

    ``failures`` maps the name of each filter that did not load to its error. It is None until the host has
    answered.
    """

    failures: dict[str, str] | None = None
    nft: str = ""
    kernel: str = ""

    def read(self, words: list[str], /) -> None:
        """Fill in this report from one split output line of the program that test-loads the filters. A
        malformed line is ignored."""
        with contextlib.suppress(ValueError, TypeError, AttributeError):
            failures, nft, kernel = load_json_text(words[-1])
            self.nft, self.kernel = to_safe_line(nft, 20), to_safe_line(kernel, 60)
            self.failures = {name: to_safe_line(why, 200) for name, why in failures.items()}


def try_filters(session: Session, facts: FleetFacts, name: str) -> list[Finding]:
    """Test whether the host ``name`` can load the packet filters that the routed network needs, and return
    findings for the failures.

    A host without Python is skipped; there, the routing agent reports such failures once it is deployed.
    """
    fleet, host = facts.fleet, facts.hosts[name]
    if host.python.missing:
        return []
    features = {
        trials.IPV6: any(network.ipv6 for network in list_networks(facts)),
        trials.WITH_BGP: host.part(RoutedFacts).bgp,
        trials.POLICY: policy.resolve_wanted_rules(fleet, facts.hosts),
    }
    arguments = (get_effective_mode(fleet), *(feature for feature, wanted in features.items() if wanted))
    program = AgentProgram(
        session.hosts[name],
        "filter_trial",
        secrets.token_hex(8),
        (*arguments, _digest_trial_program()),
        FilterTrialReport(),
        seconds=TRIAL_TIMEOUT_SECONDS,
    )
    with contextlib.closing(program):
        program.listen(
            lambda outcome: outcome.failures is not None, TRIAL_TIMEOUT_SECONDS, session.clock, session.cancel
        )
    return list(report_trial_failures(host, program.report))


@cache
def _digest_trial_program() -> str:
    """Return a digest that changes with the rules, so that a host repeats the trials for a new version."""
    return hashlib.sha256(bundle_program("filter_trial", cached=True).encode()).hexdigest()[:16]


def report_trial_failures(host: HostFacts, outcome: FilterTrialReport) -> Iterator[Finding]:
    """Turn the errors from test-loading the packet filters on a host into findings with fixes."""
    failures = {trials.NAMESPACE: "no answer"} if outcome.failures is None else outcome.failures
    for trial, why in failures.items():
        if trial in FILTERS:
            message = f"{FILTERS[trial][0]} can't be loaded: {why}"
            yield error(
                "kernel.filters", message, fix=_suggest_filter_fix(host, trial, outcome), host=host.name
            )
        elif trial == trials.NAMESPACE and "ctypes" in why:
            fix = "install all of Python's standard library; on Debian and Ubuntu `apt-get install python3`"
            matters = "the agent needs it to drop its capabilities"
            yield error("host.python", "its Python lacks ctypes", matters=matters, fix=fix, host=host.name)
        elif trial == trials.NAMESPACE:
            yield note("kernel.filters", f"the packet filters could not be tried: {why}", host=host.name)
        elif trial == trials.BESIDE_OTHERS and why.endswith(NFT_CRASH):
            message = f"nft {outcome.nft} crashes on the host's ruleset"
            yield error("host.nftables", message, matters=NFT_CRASH_CAUSE, fix=NFT_CRASH_FIX, host=host.name)
        elif trial == trials.RELOAD:
            yield warning(
                "host.saved-ruleset",
                f"nft {outcome.nft} can't load what it lists of our tables",
                matters="a file saved with `nft list ruleset` would not load at boot, with your rules in it",
                fix="save only your own tables, with `nft list table`; or upgrade nftables to 1.0.3 or later",
                host=host.name,
            )


def _suggest_filter_fix(host: HostFacts, trial: str, outcome: FilterTrialReport) -> str:
    """Advise how to make the packet filter named ``trial`` load: upgrade nftables or Linux if too old, or
    else add kernel modules."""
    if trial in (trials.GUARD, trials.NAMES, trials.POLICY) and _is_older(outcome.nft, MIN_NFT_VERSION):
        return f"upgrade nftables from {outcome.nft} to 0.9.8 or later"
    if trial not in (trials.IPTABLES, trials.IP6TABLES) and _is_older(outcome.kernel, MIN_KERNEL_VERSION):
        return f"upgrade Linux from {outcome.kernel} to 5.2 or later"
    return advise_modules(host, FILTERS[trial][1])


def _is_older(version: str, minimum: tuple[int, ...]) -> bool:
    numbers = tuple(map(int, re.findall(r"[0-9]+", version)))
    return bool(numbers) and numbers < minimum
