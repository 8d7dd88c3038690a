"""`fab leave-tunnel`: take a running overlay out of its encrypted tunnel."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.errors import Refused, refuse
from overweave.core.findings import refusals
from overweave.core.model import Batch, Fleet
from overweave.overlay import changes, monitor
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.firewall.plans import closing, opening
from overweave.overlay.firewall.run import with_rules
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.network import existing_overlay, underlay_mtu
from overweave.overlay.preflight.migration import under_way
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.place import refuse_without_network
from overweave.overlay.session import Session
from overweave.overlay.tunnel.connections import as_reached_before, refuse_part
from overweave.overlay.tunnel.move import move_out
from overweave.overlay.tunnel.phases import remove
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, some

from .membership import Before


def known_inside(facts: FleetFacts) -> list[str]:
    """Hosts that the overlay knows by their addresses in the tunnel, in the order in which they get their
    own: one that has begun, and managers or servers last."""
    fleet = facts.fleet
    keeping = fleet.tunnel.keeping if fleet.tunnel else fleet.names
    inside = [
        name for name in fleet.names if name not in keeping or (fleet.tunnel and facts.hosts[name].rejoining)
    ]
    return sorted(inside, key=lambda name: (not facts.hosts[name].rejoining, name in fleet.control_plane))


def describe_new_addresses(facts: FleetFacts) -> str:
    """What it costs the hosts that are `known_inside`; "" if there are none."""
    inside = known_inside(facts)
    cost = backend_of(facts.fleet).removal.readdress_cost
    first = f"The overlay knows {some(inside)} by addresses in the tunnel, so first each gets its own."
    return f"{first} {cost}." if inside else ""


def make_plan(session: Session, facts: FleetFacts, batch: Batch) -> Plan:
    """What happens when no host is `known_inside` any more. Raises `Refused` for all that prevents it."""
    if not facts.fleet.tunnel:
        return remove(facts, facts.fleet.names)
    refuse(refusals(under_way(facts)))
    refuse_part(facts)
    if not any(host.rejoining for host in facts.hosts.values()):
        refuse_without_network(session, facts)
    if known_inside(facts):
        refuse(_hidden(facts))
    return Plan(tuple(stage for plan in _parts(session, facts, batch) for stage in plan.stages))


def _parts(session: Session, facts: FleetFacts, batch: Batch) -> tuple[Plan, ...]:
    """To be applied one after the other: the move can be rolled back only while the tunnel is there."""
    monitors = monitor.readdress(facts, leaves_tunnel=True)
    parts = (move_out(facts, batch), monitors, remove(facts, facts.fleet.names))
    if not facts.fleet.open_firewall:
        return parts
    then = with_rules(session, facts.with_fleet(replace(facts.fleet, tunnel=None)))
    opened = opening(then)
    return opened, *parts, closing(then, opened)


def _hidden(facts: FleetFacts) -> list[Refused]:
    """Hosts that only the tunnel brings together with the others."""
    survey, own = as_reached_before(facts).survey, underlay_addresses(facts)[0]
    assert survey is not None
    refused = []
    for name, advertise in own.items():
        at = {
            other: survey.reached.get((other, name), "").rpartition(":")[0] for other in own if other != name
        }
        if others := [other for other, address in at.items() if address != advertise.address]:
            refused.append(
                Refused(
                    f"without the tunnel, {some(others)} would not reach it at {advertise.address}",
                    host=name,
                    hint=f"keep the tunnel, or run `fab remove-host {name}` first",
                )
            )
    return refused


def leave_tunnel(session: Session, facts: FleetFacts, batch: Batch, before: Before) -> tuple[Plan, Matrix]:
    """What was done, and the last proof. A red one ends it, with the overlay still in the tunnel.
    ``before`` is called with the plan of each host that is `known_inside`."""
    network, existing = session.fleet.network, existing_overlay(facts)
    if network.mtu and existing and (mtu := underlay_mtu(existing)) != network.mtu:
        session.progress("", f"the network keeps its size: write `mtu: {mtu}` into the inventory afterwards")
        session = session.with_fleet(replace(session.fleet, network=replace(network, mtu=mtu)))
    stages: list[Stage] = []
    at_once = facts.fleet.tunnel and backend_of(facts.fleet).removal.plan_readdress_all(facts)
    for name in () if at_once else known_inside(facts):
        session = session.with_fleet(_keeping_address(session.fleet, name))
        plan, matrix = backend_of(session.fleet).removal.readdress(session, name, before)
        stages += plan.stages
        if matrix.failed:
            return Plan(tuple(stages)), matrix
    facts = gather_facts(session) if stages else facts
    for plan in filter(None, _parts(session, facts, batch)):
        changes.apply_plan(session, plan)
        stages += plan.stages
    session = session.with_fleet(replace(session.fleet, tunnel=None))
    return Plan(tuple(stages)), changes.proven(session, gather_facts(session))


def _keeping_address(fleet: Fleet, name: str) -> Fleet:
    assert fleet.tunnel is not None
    return replace(fleet, tunnel=replace(fleet.tunnel, keeping=fleet.tunnel.keeping | {name}))
