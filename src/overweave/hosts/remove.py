"""`fab remove-host`, for a host that answers."""

from __future__ import annotations

from overweave.core.errors import Refused
from overweave.overlay import python
from overweave.overlay.backend import backend_of
from overweave.overlay.leaving import gather_live
from overweave.overlay.session import Session
from overweave.overlay.tunnel import phases as tunnel_phases
from overweave.remote.steps import Plan

from .change import Before, Change, listed_networks, prove_others, until_gone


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
    removal = backend_of(session.fleet).removal
    plan, address = removal.plan_leave(session, live, name, address, disconnect=disconnect)
    tunnel = tunnel_phases.leave(live.facts, name, address)
    last = python.remove(live.facts, (name,), plan)
    return Plan((*listed_networks(session, live, name), *plan.stages, *tunnel.stages, *last.stages)), address


def leave(session: Session, name: str, before: Before, *, disconnect: bool = False) -> Change:
    """Remove a host until it is as it was before and no other host knows it; then prove the others."""
    plan, address = make_leave(session, name, disconnect=disconnect)
    rest = [other for other in session.fleet.names if other != name]
    steps, done = until_gone(
        session, plan, lambda: make_leave(session, name, disconnect=disconnect, address=address)[0], before
    )
    return prove_others(session, rest, Change(steps, done, address, None))
