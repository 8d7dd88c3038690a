"""Has the hosts probe from their containers, until each failure has lasted or has ended."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import field
from functools import partial
from typing import Any

from overweave.agent.records import (
    FAILED,
    KINDS,
    SUSPECT,
    Endpoint,
    Listing,
    Published,
    Result,
    Settings,
    decode,
)
from overweave.agent.survey import YOUNG_SECONDS
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

from .agents import Agents
from .settings import settings_of

RING = 10
"""On each network, a host probes so many of the next hosts, and is probed by as many."""
PAUSE_SECONDS, MOST_SECONDS = 0.5, 2 * YOUNG_SECONDS


@frozen
class Skipped:
    host: str
    container: str
    why: str


@frozen
class Probed:
    """The ``results`` of the last round, and the containers that it had. ``lost`` says for each host why
    nothing was measured there."""

    results: tuple[Result, ...] = ()
    endpoints: tuple[Endpoint, ...] = ()
    skipped: tuple[Skipped, ...] = ()
    lost: Mapping[str, str] = field(default_factory=dict)

    @property
    def containers(self) -> int:
        return len({(endpoint.host, endpoint.container) for endpoint in self.endpoints})


def probe(
    session: Session,
    agents: Agents,
    facts: FleetFacts,
    *,
    kinds: Collection[str] = KINDS,
    label: str = "",
    intended: Callable[[Result, Published], bool] = lambda result, port: False,
) -> Probed:
    """Measure these ``kinds`` from all containers, or from those with a ``label``. Nobody waits for a closed
    port that is ``intended``: it stays a suspect."""
    settings, names = settings_of(facts), facts.fleet.names
    lost = {name: "it has no address to advertise" for name in names if name not in settings}
    lost |= {name: "its engine is down" for name in names if not facts.hosts[name].running}
    first = agents.ask(
        "start", {n: (settings[n], label, list(kinds)) for n in names if n not in lost}, _first
    )
    listings = {host: listing for host, (listing, _) in first.items()}
    started = session.clock.monotonic()
    while True:
        results = _measure(agents, settings, listings, intended)
        waiting = {result for result, is_intended in results if result.state == SUSPECT and not is_intended}
        if not waiting or session.clock.monotonic() - started > MOST_SECONDS:
            break
        session.progress("", f"{len(waiting)} of {len(results)} probes failed: checking whether that lasts")
        session.clock.pause(PAUSE_SECONDS)
        listings = agents.ask("survey", dict.fromkeys(listings, ()), Listing.decode)
    return Probed(
        # If some probe fails in every round for so long, much is lost, and no container is just starting.
        tuple(r._replace(state=FAILED) if r in waiting else r for r, _ in results),
        tuple(endpoint for listing in listings.values() for endpoint in listing.endpoints),
        tuple(Skipped(host, *one) for host, (_, skipped) in first.items() for one in skipped),
        lost | agents.lost,
    )


def _measure(
    agents: Agents,
    settings: Mapping[str, Settings],
    listings: Mapping[str, Listing],
    intended: Callable[[Result, Published], bool],
) -> list[tuple[Result, bool]]:
    """One round. Each result comes with whether its failure is intended."""
    networks = {host: {e.network_id for e in listing.endpoints} for host, listing in listings.items()}
    groups = {host: {e.terms: e for e in listing.endpoints if e.terms} for host, listing in listings.items()}
    others = {}
    for host in listings:
        near = {name: listings[name] for name in neighbours(settings[host], networks)}
        others[host] = (near | far_groups(settings[host], near, groups),)
    ports = {(port.id, port.port): port for listing in listings.values() for port in listing.published}
    judged = []
    for results in agents.ask("measure", others, partial(decode, Result)).values():
        for result in results:
            port = ports.get((result.target_id, result.port)) if result.state in (SUSPECT, FAILED) else None
            is_intended = port is not None and intended(result, port)
            judged.append((result._replace(state=SUSPECT) if is_intended else result, is_intended))
    return judged


def neighbours(settings: Settings, networks: Mapping[str, Collection[str]]) -> list[str]:
    """The hosts whose containers a host probes. ``networks`` are those that each host has containers on. The
    next host is always among them, for its published ports."""
    others = [host.name for host in settings.others if host.name in networks]
    chosen = set(others[:1])
    for network in networks[settings.host]:
        chosen.update([name for name in others if network in networks[name]][:RING])
    return [name for name in others if name in chosen]


def far_groups(
    settings: Settings, near: Collection[str], groups: Mapping[str, Mapping[tuple[str, ...], Endpoint]]
) -> dict[str, Listing]:
    """A container of each group of a policy that the ``near`` hosts lack, such as the fleet's one database.
    ``groups`` has one container of each group on each host."""
    met = {terms for name in near for terms in groups[name]}
    found: dict[str, Listing] = {}
    for host in settings.others:
        if new := {terms: one for terms, one in groups.get(host.name, {}).items() if terms not in met}:
            found[host.name] = Listing(tuple(new.values()))
            met.update(new)
            if len(found) == RING:
                break
    return found


def _first(answer: Any) -> tuple[Listing, list[tuple[str, str]]]:
    listing, skipped = answer
    return Listing.decode(listing), [(one_line(name), one_line(why)) for name, why in skipped]
