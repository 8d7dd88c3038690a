"""`fab remove-host`, for a host that answers."""

from __future__ import annotations

from overweave.backends.cluster_store import leave as leave_cluster_store
from overweave.backends.cluster_store import obstacles as hosts_preflight
from overweave.backends.swarm import leave as leave_swarm
from overweave.core.errors import Refused, refuse
from overweave.overlay.session import Session
from overweave.overlay.tunnel import phases as tunnel_phases
from overweave.remote.steps import Plan

from .change import (
    Before,
    Change,
    gather_live,
    known_of_host,
    listed_networks,
    prove_others,
    until_gone,
)


def make_leave(
    session: Session, name: str, *, disconnect: bool = False, address: str = ""
) -> tuple[Plan, str]:
    """What removing a host that answers would do, and the host's address unless it was given.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents it.
    """
    if session.fleet.names == (name,):
        raise Refused(
            "it is the only host", host=name, hint="to remove the overlay from it, run `fab destroy-overlay`"
        )
    live = gather_live(session)
    address = address or live.vteps.get(name, "")
    if session.fleet.in_swarm:
        plan = leave_swarm.leave(live, name, disconnect=disconnect)
    else:
        address = address or live.chosen.get(name, "")
        refuse(hosts_preflight.obstacles(live, name, address, disconnect=disconnect))
        known = known_of_host(session)
        plan = leave_cluster_store.leave(live, name, address, known, session.serving)
    tunnel = tunnel_phases.leave(live.facts, name, address)
    return Plan((*listed_networks(session, live, name), *plan.stages, *tunnel.stages)), address


def leave(session: Session, name: str, before: Before, *, disconnect: bool = False) -> Change:
    """Remove a host until it is as it was before and no other host knows it; then prove the others."""
    plan, address = make_leave(session, name, disconnect=disconnect)
    rest = [other for other in session.fleet.names if other != name]
    steps, done = until_gone(
        session, plan, lambda: make_leave(session, name, disconnect=disconnect, address=address)[0], before
    )
    return prove_others(session, rest, Change(steps, done, address, None))
