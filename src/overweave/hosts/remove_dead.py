"""`fab remove-host --dead`, for a host that is gone for good."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.model import Host
from overweave.overlay.backend import backend_of
from overweave.overlay.leaving import gather_live
from overweave.overlay.session import Session
from overweave.overlay.tunnel import connections as tunnel
from overweave.overlay.tunnel.phases import forget as forget_peer
from overweave.remote.steps import Plan

from .change import Before, Change, prove_others, until_gone


def make_forget(session: Session, name: str, host: Host | None, *, address: str = "") -> tuple[Plan, str]:
    """What removing a dead host would do, and the address that it had.

    If the session has a host of that name, it is a new machine, and only the old machine's traces are
    removed. ``host`` is the inventory's entry; ``address`` is the old address, if the user named it.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents it.
    """
    live = gather_live(session)
    lost = tunnel.lost_address(live.facts, {name, address, host.access.address if host else name} - {""})
    plan, address = backend_of(session.fleet).removal.plan_forget(session, live, name, host, lost or address)
    if not lost:
        return plan, address
    hosts = tuple(other for other in live.fleet.hosts if other.name != name)
    others = live.facts.with_fleet(replace(live.fleet, hosts=hosts))
    return Plan(plan.stages + forget_peer(others, lost).stages), address


def forget(session: Session, name: str, host: Host | None, before: Before, *, address: str = "") -> Change:
    """Remove a host that is gone for good, and prove the others."""
    plan, address = make_forget(session, name, host, address=address)
    steps, done = until_gone(
        session, plan, lambda: make_forget(session, name, host, address=address)[0], before
    )
    return prove_others(session, session.fleet.names, Change(steps, done, address, None))
