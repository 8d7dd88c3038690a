"""The repair of a host that is not exactly one node of its swarm."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.backends.swarm.rejoin import as_left, rejoin
from overweave.backends.swarm.strays import Kind, Stray, recorded_seats, strays
from overweave.core.findings import Outage
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.gateway_bridge import make_bridge_first
from overweave.overlay.layers import breaks
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import INACTIVE
from overweave.remote.facts.swarm.rejoin import Rejoin, gather_connections, read_record
from overweave.remote.steps import JoinSwarm, LeaveSwarm, Plan, RemoveVxlan, Stage, Step, make_plan

from .swarm import CHECK_OF


def plan_return(session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Iterable[Step]) -> Plan:
    """The plan for the first such host, since each one changes what a majority is. Empty if there is none, or
    while a lower layer cuts hosts off. No host joins twice in one repair."""
    findings = [fault.finding for fault in faults]
    if any(Outage.PATH in breaks(finding) for finding in findings):
        return Plan()
    lasting = {(finding.host, finding.check) for finding in findings}
    joined = {step.host for step in done if isinstance(step, JoinSwarm)}
    for stray in strays(facts):
        if (stray.host, CHECK_OF[stray.kind]) in lasting and (
            stray.kind is Kind.TWICE or stray.host not in joined
        ):
            back = make_bridge_first(_plan(session, facts, stray), facts)
            return make_plan(_remove_leftovers(stray.host, faults), *back.stages)
    return Plan()


def _remove_leftovers(host: str, faults: Sequence[Fault]) -> Stage:
    """While a dead engine's VXLAN device has the overlay's VNI, the host's new anchor can't start."""
    steps = (step for fault in faults for step in fault.remedies if isinstance(step, RemoveVxlan))
    return Stage("left devices", tuple(step for step in steps if step.host == host))


def _plan(session: Session, facts: FleetFacts, stray: Stray) -> Plan:
    name = stray.host
    if stray.kind is not Kind.CLONE:
        return rejoin(facts, name, _note(session, facts, stray), why=stray.seen)
    # Its containers are copies, too: on the overlay they would answer in the names of the originals.
    leave = Stage("leave", (LeaveSwarm(name, stray.seen),))
    return Plan((leave, *rejoin(as_left(facts, name, INACTIVE), name, Rejoin(), why=stray.seen).stages))


def _note(session: Session, facts: FleetFacts, stray: Stray) -> Rejoin:
    name, engine = stray.host, facts.engines[stray.host]
    assert facts.swarm is not None
    if stray.kind is Kind.UNDER_WAY:
        return read_record(session.hosts[name])
    note = Rejoin.of(stray.records[0]) if stray.records else Rejoin(facts.node_id(name))
    if stray.kind is Kind.CUT_OFF:
        return replace(note, seats=gather_connections(session.hosts[name], engine))
    if now := facts.node(name):
        # What somebody has set on the new node counts more.
        note = replace(note, labels={**note.labels, **Rejoin.of(now).labels}, availability=now.availability)
    return replace(
        note, seats=recorded_seats(facts, facts.swarm, engine, stray.records[0]) if stray.records else {}
    )
