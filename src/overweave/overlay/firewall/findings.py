"""What preflight says while a firewall is yet to be opened. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import permutations

from overweave.core.findings import Finding, note
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.layers import OF_RULES, rank
from overweave.overlay.tunnel.connections import endpoint
from overweave.remote.facts.fleet import FleetFacts

from .plans import gaps


def without_closed_paths(facts: FleetFacts) -> FleetFacts:
    """The facts without what was measured against a firewall that is yet to be opened. Until the next
    measurement, the tunnel is taken to pass there."""
    closed = gaps(facts).keys()
    if not closed or not facts.pairs:
        return facts
    paths = {pair: path for pair, path in facts.pairs.paths.items() if closed.isdisjoint(pair)}
    facts = replace(facts, pairs=replace(facts.pairs, paths=paths))
    if not facts.survey:
        return facts
    own = underlay_addresses(facts)[0]
    pairs = (pair for pair in permutations(own, 2) if not closed.isdisjoint(pair))
    assumed = {(a, b): endpoint(facts.fleet, b, own[b].address) for a, b in pairs}
    return replace(facts, survey=replace(facts.survey, reached=assumed | dict(facts.survey.reached)))


def once_opened(problems: Iterable[Finding], facts: FleetFacts) -> list[Finding]:
    """The findings with one note in place of all that our rules will end on a host."""
    ending = {name: gap.step for name, gap in gaps(facts).items() if not gap.beyond}
    left = [finding for finding in problems if not (finding.check in OF_RULES and finding.host in ending)]
    matters = "the deployment measures its paths after that, and rolls back if they stay closed"
    notes = (
        note("firewall.open", f"the plan will {step}", matters=matters, host=name)
        for name, step in ending.items()
    )
    return sorted((*left, *notes), key=rank)
