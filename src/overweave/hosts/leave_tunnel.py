"""`fab leave-tunnel`: take a running overlay out of its encrypted tunnel."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.errors import Refused, refuse
from overweave.core.findings import refusals
from overweave.core.model import Batch
from overweave.overlay import changes
from overweave.overlay.look import look
from overweave.overlay.preflight.migration import under_way
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.place import refuse_without_network
from overweave.overlay.session import Session
from overweave.overlay.tunnel.connections import refuse_part
from overweave.overlay.tunnel.move import move_out
from overweave.overlay.tunnel.phases import remove
from overweave.remote.apply.run import apply
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, some


def make_plans(session: Session, facts: FleetFacts, batch: Batch) -> tuple[Plan, Plan]:
    """The move, which is taken back if it fails, and then the removal of the tunnel. Raises `Refused`."""
    fleet = facts.fleet
    removal = remove(facts, fleet.names)
    if not removal or not fleet.tunnel:
        return Plan(), removal
    refuse(refusals(under_way(facts)))
    refuse_part(facts)
    refuse_without_network(session, facts)
    if inside := [name for name in fleet.names if name not in fleet.tunnel.keeping]:
        raise Refused(f"the overlay knows {some(inside)} by addresses in the tunnel", hint="x")
    return move_out(facts, batch), removal


def leave_tunnel(session: Session, plans: tuple[Plan, Plan]) -> Matrix:
    for plan in filter(None, plans):
        apply(plan, changes.world(session))
    session.fleet = replace(session.fleet, tunnel=None)
    return changes.proven(session, look(session))
