"""The repair of a host that is not exactly one node of its swarm."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.backends.swarm.managers import list_swarm_networks
from overweave.backends.swarm.rejoin import plan_rejoin, simulate_host_left
from overweave.backends.swarm.rejoin_record import RejoinRecord, gather_connections, read_rejoin_record
from overweave.backends.swarm.strays import (
    REMOVED,
    StrayHost,
    StrayKind,
    find_stray_hosts,
    recover_attachments,
)
from overweave.core.declared_networks import COMPOSE_LABEL
from overweave.core.findings import Outage
from overweave.fleet.fault import Fault
from overweave.fleet.layers import get_caused_outages
from overweave.fleet.session import Session
from overweave.network.planning.gateway_bridge import prepend_bridge_creation
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import INACTIVE
from overweave.remote.steps import JoinSwarm, LeaveSwarm, Plan, RemoveVxlan, Stage, Step, make_plan

from .swarm import CHECK_BY_STRAY_KIND

UNKNOWN_PEER_CHECKS = ("tunnel.peer", "tunnel.handshake")


def plan_stray_rejoin(
    session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Iterable[Step]
) -> Plan:
    """Plan the rejoining of the first host that has lost its swarm node or has a duplicate; one host only,
    since each changes the quorum.

    The plan is empty if there is no such host, or while network faults cut hosts off. ``done`` has the steps
    run so far, so that no host joins twice in one repair.
    """
    findings = [fault.finding for fault in faults]
    strays = find_stray_hosts(facts)
    # The others' tunnels have forgotten a removed host. Its rejoin tells them, so it can't wait for that.
    removed = {stray.host for stray in strays if stray.seen == REMOVED and facts.fleet.tunnel}
    if removed:
        findings = [finding for finding in findings if finding.check not in UNKNOWN_PEER_CHECKS]
    if any(Outage.PATH in get_caused_outages(finding) for finding in findings):
        return Plan()
    reported = {(finding.host, finding.check) for finding in findings}
    reported |= {(name, CHECK_BY_STRAY_KIND[StrayKind.CUT_OFF]) for name in removed}
    joined = {step.host for step in done if isinstance(step, JoinSwarm)}
    for stray in strays:
        if (stray.host, CHECK_BY_STRAY_KIND[stray.kind]) in reported and (
            stray.kind is StrayKind.TWICE or stray.host not in joined
        ):
            rejoin_plan = prepend_bridge_creation(_plan_host_rejoin(session, facts, stray), facts)
            return make_plan(_remove_leftover_vxlans(stray.host, faults), *rejoin_plan.stages)
    return Plan()


def _remove_leftover_vxlans(host: str, faults: Sequence[Fault]) -> Stage:
    """Plan the removal of the VXLAN devices that a dead engine has left on the host.

    While such a device holds the overlay's VNI, no new container can start on the overlay there.
    """
    steps = (step for fault in faults for step in fault.remedies if isinstance(step, RemoveVxlan))
    return Stage("left devices", tuple(step for step in steps if step.host == host))


def _plan_host_rejoin(session: Session, facts: FleetFacts, stray: StrayHost) -> Plan:
    """Plan the rejoining of a host whose swarm membership is broken.

    A host cloned from another node's disk first leaves the swarm, and its containers are not reconnected
    to the overlays.
    """
    name = stray.host
    if stray.kind is not StrayKind.CLONE:
        return plan_rejoin(facts, name, _build_rejoin_record(session, facts, stray), why=stray.seen)
    # Its containers are copies, too: on the overlay they would answer in the names of the originals.
    leave = Stage("leave", (LeaveSwarm(name, stray.seen),))
    return Plan(
        (
            leave,
            *plan_rejoin(
                simulate_host_left(facts, name, INACTIVE), name, RejoinRecord(), why=stray.seen
            ).stages,
        )
    )


def _build_rejoin_record(session: Session, facts: FleetFacts, stray: StrayHost) -> RejoinRecord:
    """Reconstruct the role, labels and container attachments to restore when a host with a broken swarm
    membership rejoins."""
    name, engine = stray.host, facts.engines[stray.host]
    assert facts.swarm is not None
    if stray.kind is StrayKind.UNDER_WAY:
        return read_rejoin_record(session.hosts[name])
    record = RejoinRecord.from_node(stray.records[0]) if stray.records else RejoinRecord(facts.node_id(name))
    if stray.kind in (StrayKind.CUT_OFF, StrayKind.EXPIRED):
        certificate = facts.hosts[name].node_certificate
        if stray.kind is StrayKind.EXPIRED and certificate and certificate.manager:
            # A manager that went on alone has taken the vote from all others.
            record = replace(record, manager=True)
        elif not stray.records and certificate and certificate.manager:
            # A removed manager gets its vote back, unless a worker has taken its place.
            record = replace(record, manager=sum(bool(n.manager) for n in facts.nodes.values()) % 2 == 0)
        # Meanwhile another project may have got a network's name.
        owners = {n.name: n.labels.get(COMPOSE_LABEL) for n in list_swarm_networks(facts)}
        own = tuple(n for n in engine.networks if owners.get(n.name) == n.labels.get(COMPOSE_LABEL))
        return replace(record, seats=gather_connections(session.hosts[name], replace(engine, networks=own)))
    if current_node := facts.node(name):
        # What somebody has set on the new node counts more.
        record = replace(
            record,
            labels={**record.labels, **RejoinRecord.from_node(current_node).labels},
            availability=current_node.availability,
        )
    return replace(
        record,
        seats=recover_attachments(facts, facts.swarm, engine, stray.records[0]) if stray.records else {},
    )
