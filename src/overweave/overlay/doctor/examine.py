"""`fab doctor`: examine a network in use, and report what is wrong."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from overweave.core.findings import Severity
from overweave.core.protocols import Clock
from overweave.core.waiting import holds_within
from overweave.overlay.addresses import addresses
from overweave.overlay.dead_engine import last_words
from overweave.overlay.gather import gather_facts
from overweave.overlay.gather_details import gather_machines
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.layers import NO_RELAYS, Relays, loses_peers
from overweave.overlay.session import Session
from overweave.overlay.tunnel.connections import relays_of
from overweave.remote.facts import live
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live

from .checks import faults
from .endpoints import gather_aliases
from .fault import Checkup, Fault, folded
from .lower_layers import dead_paths, of_hanging_hosts


def examine(session: Session, facts: FleetFacts | None = None) -> tuple[Checkup, Live]:
    """Everything that is wrong, and the facts that show it. Changes nothing.

    What looks wrong is checked again for as long as its `Fault.moment`, and reported only if it was wrong
    every time. ``facts`` are those that the caller has just gathered.
    """
    started = session.clock.monotonic()
    live = gather_all(session, facts)
    # Kernels, firewalls, disks and aliases don't change from one pass to the next.
    machines, aliases = gather_machines(session, live.facts), gather_aliases(session, live)

    def check(gathered: Live) -> list[Fault]:
        nonlocal live
        live = replace(gathered, facts=replace(gathered.facts, machines=machines), aliases=aliases)
        return faults(live)

    first_pass, relays = check(live), relays_of(live.facts)
    if any(fault.moment and _needs_recheck(fault) for fault in folded(first_pass, relays)):
        session.progress("", "found a problem: checking again whether it lasts")
    found = lasting(first_pass, lambda: check(gather_all(session, quiet=True)), session.clock, relays)
    more = of_hanging_hosts(session, live.facts, besides=(fault.finding for fault in found))
    found = folded((*found, *map(Fault, more)), relays)
    if any(loses_peers(fault.finding) for fault in found):
        found = folded((*found, *map(Fault, dead_paths(session, live.facts))), relays)
    return Checkup(session.fleet.names, found, session.clock.monotonic() - started), live


def lasting(
    latest: Sequence[Fault], again: Callable[[], Sequence[Fault]], clock: Clock, relays: Relays = NO_RELAYS
) -> tuple[Fault, ...]:
    """The faults that every pass finds for as long as their `Fault.moment`. Nobody waits for an effect while
    its cause lasts."""
    suspects = {fault.key for fault in latest if _needs_recheck(fault)}
    started, longest = clock.monotonic(), max((fault.moment for fault in latest), default=0)

    def moment() -> float:
        causes = folded((fault for fault in latest if fault.key in suspects), relays)
        return max((fault.moment for fault in causes), default=0)

    def settled() -> bool:
        nonlocal latest
        latest = again()
        suspects.intersection_update(fault.key for fault in latest)
        return moment() <= clock.monotonic() - started

    if moment():
        holds_within(longest, settled, clock, interval=0.3)
    return tuple(fault for fault in latest if fault.key in suspects or not _needs_recheck(fault))


def gather_all(session: Session, facts: FleetFacts | None = None, *, quiet: bool = False) -> Live:
    """All facts about hosts, store, gossip and overlays. Hosts are asked in parallel."""
    facts = facts or gather_facts(session)
    backend = backend_of(session.fleet)
    if not quiet:
        session.progress("", f"inspecting the containers, the FDB and the {backend.noun}'s records")
    hosts = session.each(
        session.fleet.names,
        lambda name: live.gather_overlay(
            session.hosts[name], engine_died=bool(last_words(facts.hosts[name]))
        ),
    ).all()
    advertise, _ = addresses(facts)
    chosen = {name: own_address.address for name, own_address in advertise.items()}
    return backend.checks.with_records(session, Live(facts, hosts, None, chosen))


def _needs_recheck(fault: Fault) -> bool:
    """Whether to check a second time. What breaks nothing and has no remedy does not change in a moment."""
    return bool(fault.remedies) or fault.finding.severity is Severity.ERROR
