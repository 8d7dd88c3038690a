"""What preflight says while a firewall is yet to be opened. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import permutations

from overweave.core.findings import Finding, note
from overweave.fleet.layers import DROP_RULE_CHECKS, rank_finding
from overweave.network.tunnel.connections import choose_tunnel_endpoint
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.fleet import FleetFacts

from .plans import find_firewall_gaps


def discard_closed_paths(facts: FleetFacts) -> FleetFacts:
    """Return the facts without the path measurements of hosts whose firewall the deployment has yet to open.
    Until the next measurement, the tunnel is assumed to work on those paths."""
    closed = find_firewall_gaps(facts).keys()
    if not closed or not facts.pairs:
        return facts
    paths = {pair: path for pair, path in facts.pairs.paths.items() if closed.isdisjoint(pair)}
    facts = replace(facts, pairs=replace(facts.pairs, paths=paths))
    if not facts.survey:
        return facts
    underlay = choose_underlay_addresses(facts)[0]
    pairs = (pair for pair in permutations(underlay, 2) if not closed.isdisjoint(pair))
    assumed = {(a, b): choose_tunnel_endpoint(facts.fleet, b, underlay[b].address) for a, b in pairs}
    return replace(facts, survey=replace(facts.survey, reached=assumed | dict(facts.survey.reached)))


def replace_fixable_findings(problems: Iterable[Finding], facts: FleetFacts) -> list[Finding]:
    """Replace the findings about dropped packets that `--open-firewall` will fix with one note per host."""
    fixing_steps = {name: gap.step for name, gap in find_firewall_gaps(facts).items() if not gap.beyond}
    remaining = [
        finding
        for finding in problems
        if not (finding.check in DROP_RULE_CHECKS and finding.host in fixing_steps)
    ]
    matters = "the deployment measures its paths after that, and rolls back if they stay closed"
    notes = (
        note("firewall.open", f"the plan will {step}", matters=matters, host=name)
        for name, step in fixing_steps.items()
    )
    return sorted((*remaining, *notes), key=rank_finding)
