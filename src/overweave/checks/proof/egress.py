"""The part of `overweave check` that a deployment adds to its proof: egress, from the anchors."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import replace

from overweave.agent.model.records import EGRESS, NO_TARGET, Accept
from overweave.checks.probing.check_agents import CheckAgents
from overweave.checks.probing.check_probes import ProbeOutcome, run_probes
from overweave.core.model import ANCHOR_LABEL
from overweave.fleet.networks import FleetNetwork, focus_on_network
from overweave.fleet.session import Session
from overweave.network.planning.anchor import find_running_anchors
from overweave.remote.facts.fleet import FleetFacts

from .matrix import UNMEASURED, Cause, EgressResult, Matrix

ANOTHER_HOST = "another host"
NO_ADDRESS_REASON = "no other host has an IPv4 address, and the inventory lists no target"
EGRESS_FIX_HINT = (
    "`overweave check` shows where the packets stop. If that is intended, add "
    "`check: {accept: [{finding: egress}]}` to the inventory"
)


def measure_egress(
    session: Session, facts: FleetFacts, networks: Iterable[FleetNetwork]
) -> dict[str, tuple[EgressResult, ...]]:
    """Test outbound connections from these networks' anchors, and return the results by network. There are
    none for an internal network, or for a single host without egress targets in the inventory."""
    fleet = facts.fleet
    internal = {n.name for host in facts.hosts.values() for n in host.networks if n.internal}
    anchors = {
        network.name: find_running_anchors(focus_on_network(facts, network))
        for network in networks
        if network.name not in internal
    }
    if not anchors or not (fleet.names[1:] or fleet.check.egress):
        return {}
    # It is not red here, so nobody has to wait and see whether it lasts.
    check = replace(fleet.check, accept=(*fleet.check.accept, Accept(NO_TARGET)))
    facts = facts.with_fleet(replace(fleet, check=check))
    with closing(CheckAgents(session)) as agents:
        probed = run_probes(session, agents, facts, kinds=(EGRESS,), label=ANCHOR_LABEL)
    return {name: tuple(extract_anchor_egress(probed, by_host)) for name, by_host in anchors.items()}


def extract_anchor_egress(probed: ProbeOutcome, anchors: Mapping[str, str]) -> Iterator[EgressResult]:
    """Yield the results of the outbound probes from each host's idle anchor container. ``anchors`` are these
    containers' names by host; anchors of other networks are ignored."""
    skip_reasons = {
        skip.host: skip.why for skip in probed.skipped if skip.container == anchors.get(skip.host)
    }
    results = [result for result in probed.results if result.source == anchors.get(result.source_host)]
    for result in results:
        state = UNMEASURED if result.check == NO_TARGET else result.state
        yield EgressResult(result.source_host, result.target or ANOTHER_HOST, state, result.problem)
    measured = {result.source_host for result in results}
    for host in (host for host in anchors if host not in measured):
        yield EgressResult(
            host, ANOTHER_HOST, UNMEASURED, probed.lost.get(host) or skip_reasons.get(host, NO_ADDRESS_REASON)
        )


def add_egress_results(matrix: Matrix, egress: tuple[EgressResult, ...]) -> Matrix:
    """Return the connectivity test's results with the egress results added, and a cause for each egress
    failure."""
    causes = (
        Cause(
            EGRESS,
            result.source,
            f"its anchor container can't reach {result.target}: {result.detail}",
            EGRESS_FIX_HINT,
        )
        for result in egress
        if result.failed
    )
    return replace(matrix, egress=egress, causes=(*matrix.causes, *causes))
