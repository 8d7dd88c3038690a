"""Refuses to start services while nodes have a removed ingress network: their replicas would never run."""

from __future__ import annotations

import contextlib

from overweave.backends.swarm import ingress
from overweave.core.errors import DeadlineExceeded, refuse
from overweave.core.findings import refusals
from overweave.core.waiting import wait_until
from overweave.overlay.gather import gather_facts
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts


def gather_without_former_ingress(session: Session) -> FleetFacts:
    """Gather facts until all engines have followed a removal. Raises `Refused` for those that don't."""
    latest: list[FleetFacts] = []

    def followed() -> bool:
        latest[:] = [gather_facts(session)]
        return not ingress.left_over(latest[0])

    with contextlib.suppress(DeadlineExceeded):
        wait_until(followed, what="", seconds=ingress.SECONDS, clock=session.clock, interval=1)
    refuse(refusals(ingress.left_over(latest[0])))
    return latest[0]
