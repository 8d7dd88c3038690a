"""The part of `fab check` that a deployment adds to its proof: egress, from the anchors."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import replace

from overweave.agent.records import EGRESS, NO_TARGET, Accept
from overweave.core.model import ANCHOR_LABEL
from overweave.overlay.network import existing_overlay
from overweave.overlay.proof.matrix import UNMEASURED, Cause, Egress, Matrix
from overweave.overlay.proof.place import running_anchors
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

from .agents import Agents
from .probes import Probed, probe

ANOTHER_HOST = "another host"
NO_ADDRESS = "no other host has an IPv4 address, and the inventory lists no target"
FIX = (
    "`fab check` shows where the packets stop. If that is intended, add "
    "`check: {accept: [{finding: egress}]}` to the inventory"
)


def measure_egress(session: Session, facts: FleetFacts) -> tuple[Egress, ...]:
    """Nothing for an internal network, and for a single host without targets."""
    fleet = facts.fleet
    network = existing_overlay(facts)
    if (network and network.internal) or not (fleet.names[1:] or fleet.check.egress):
        return ()
    # It is not red here, so nobody has to wait and see whether it lasts.
    check = replace(fleet.check, accept=(*fleet.check.accept, Accept(NO_TARGET)))
    facts = facts.with_fleet(replace(fleet, check=check))
    with closing(Agents(session)) as agents:
        probed = probe(session, agents, facts, kinds=(EGRESS,), label=ANCHOR_LABEL)
    return tuple(of_anchors(probed, running_anchors(facts)))


def of_anchors(probed: Probed, anchors: Mapping[str, str]) -> Iterator[Egress]:
    """``anchors`` are the containers' names, by host. Those of other networks don't count."""
    why = {one.host: one.why for one in probed.skipped if one.container == anchors.get(one.host)}
    results = [result for result in probed.results if result.source == anchors.get(result.source_host)]
    for result in results:
        state = UNMEASURED if result.check == NO_TARGET else result.state
        yield Egress(result.source_host, result.target or ANOTHER_HOST, state, result.problem)
    measured = {result.source_host for result in results}
    for host in (host for host in anchors if host not in measured):
        yield Egress(host, ANOTHER_HOST, UNMEASURED, probed.lost.get(host) or why.get(host, NO_ADDRESS))


def with_egress(matrix: Matrix, egress: tuple[Egress, ...]) -> Matrix:
    causes = (
        Cause(EGRESS, one.source, f"its anchor container can't reach {one.target}: {one.detail}", FIX)
        for one in egress
        if one.failed
    )
    return replace(matrix, egress=egress, causes=(*matrix.causes, *causes))
