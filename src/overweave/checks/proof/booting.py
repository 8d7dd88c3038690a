"""Lets a host that has just booted bring its anchor back before a proof."""

from __future__ import annotations

from overweave.checks.gather import gather_facts
from overweave.core.protocols import Wait
from overweave.core.waiting import holds_within
from overweave.fleet.session import Session
from overweave.network.planning.anchor import find_anchors
from overweave.remote.facts.fleet import FleetFacts

BOOT_WAIT_SECONDS = 60


def wait_for_boot_anchors(session: Session, facts: FleetFacts) -> FleetFacts:
    """Wait until hosts that have just booted have restarted their idle anchor containers, and return current
    facts.

    The connectivity test would otherwise start a temporary container, and the last container that leaves an
    overlay harms engines up to 20.10: see `anchor`.
    """

    def have_all_booted() -> bool:
        """Gather facts again, and return whether no booting host still has to start its idle anchor
        container."""
        nonlocal facts
        facts = gather_facts(session)
        return not _list_booting_hosts(facts)

    if hosts := _list_booting_hosts(facts):
        session.progress(
            "", Wait(f"waiting until the boot unit has started the anchor on {', '.join(hosts)}")
        )
        holds_within(BOOT_WAIT_SECONDS, have_all_booted, session.clock, interval=1)
    return facts


def _list_booting_hosts(facts: FleetFacts) -> list[str]:
    """List the hosts on which overweave-boot.service is running and has yet to start the idle anchor
    container."""
    return [
        name
        for name, host in facts.hosts.items()
        if host.boot.running
        and (anchors := find_anchors(facts.fleet, host.engine))
        and not any(anchor.running for anchor in anchors)
    ]
