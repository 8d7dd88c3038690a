"""Lets a host that has just booted bring its anchor back before a proof."""

from __future__ import annotations

from overweave.core.waiting import holds_within
from overweave.overlay.anchor import existing_anchors
from overweave.overlay.gather import gather_facts
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

SECONDS = 60


def after_boot(session: Session, facts: FleetFacts) -> FleetFacts:
    """The facts when no boot unit has an anchor left to start. The proof would start a container in its
    place, and one that leaves an overlay alone harms engines up to 20.10: see `anchor`."""

    def booted() -> bool:
        nonlocal facts
        facts = gather_facts(session)
        return not _booting(facts)

    if hosts := _booting(facts):
        session.progress("", f"waiting until the boot unit has started the anchor on {', '.join(hosts)}")
        holds_within(SECONDS, booted, session.clock, interval=1)
    return facts


def _booting(facts: FleetFacts) -> list[str]:
    return [
        name
        for name, host in facts.hosts.items()
        if host.boot.running
        and (anchors := existing_anchors(facts.fleet, host.engine))
        and not any(anchor.running for anchor in anchors)
    ]
