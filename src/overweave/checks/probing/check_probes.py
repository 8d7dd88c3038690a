"""Has the hosts probe from their containers, until each failure has lasted or has ended."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import field

from overweave.agent.check.requests import CheckRequests
from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.model.records import FAILED, KINDS, SUSPECT, Call, Endpoint, Published, Result
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Wait
from overweave.fleet.session import Session
from overweave.network.units.agent_settings import build_agent_settings
from overweave.remote.facts.fleet import FleetFacts

from .check_agents import CheckAgents

MAX_PROBED_HOSTS = 10
"""How many of the following hosts a host probes on each network. It is probed by as many."""
PAUSE_SECONDS = 0.5
MAX_RETRY_SECONDS = 30
"""Twice the time for which the hosts take a container for young."""


@frozen
class SkippedContainer:
    """A container that was not probed, with the reason."""

    host: str
    container: str
    why: str


@frozen
class ProbeOutcome:
    """The results of the final round of container probes, with the probed endpoints and the skipped
    containers. ``lost`` says for each unmeasured host why nothing was measured there.

    ``calls`` are the containers' own unanswered calls, and ``addresses`` those in use on each host.
    """

    results: tuple[Result, ...] = ()
    endpoints: tuple[Endpoint, ...] = ()
    skipped: tuple[SkippedContainer, ...] = ()
    lost: Mapping[str, str] = field(default_factory=dict)
    published: tuple[Published, ...] = ()
    calls: tuple[Call, ...] = ()
    addresses: Mapping[str, frozenset[str]] = field(default_factory=dict)

    @property
    def containers(self) -> int:
        """The number of containers that were probed."""
        return len({(endpoint.host, endpoint.container) for endpoint in self.endpoints})


def run_probes(
    session: Session,
    agents: CheckAgents,
    facts: FleetFacts,
    *,
    kinds: Collection[str] = KINDS,
    label: str = "",
    intended: Callable[[Result, Published], bool] = lambda result, port: False,
) -> ProbeOutcome:
    """Send these ``kinds`` of network probes from all containers, or from those with a ``label``, and repeat
    while a failure may be transient.

    ``intended`` says whether a published port is closed on purpose. Such a port causes no repeat, and keeps
    the state `SUSPECT`.
    """
    settings, names = build_agent_settings(facts), facts.fleet.names
    lost = {name: "it has no address to advertise" for name in names if name not in settings}
    lost |= {name: "its engine is down" for name in names if not facts.hosts[name].running}
    start_replies = agents.call_each(
        {n: settings[n] for n in names if n not in lost}, CheckRequests.start, label, list(kinds)
    )
    listings = {host: reply.listing for host, reply in start_replies.items()}
    started = session.clock.monotonic()
    while True:
        results = _run_probe_round(agents, settings, listings, intended)
        suspects = {result for result, is_intended in results if result.state == SUSPECT and not is_intended}
        if not suspects or session.clock.monotonic() - started > MAX_RETRY_SECONDS:
            break
        session.progress(
            "", Wait(f"{len(suspects)} of {len(results)} probes failed: checking whether that lasts")
        )
        session.clock.pause(PAUSE_SECONDS)
        listings = agents.call(listings, CheckRequests.survey)
    return ProbeOutcome(
        # If some probe fails in every round for so long, much is lost, and no container is just starting.
        tuple(r._replace(state=FAILED) if r in suspects else r for r, _ in results),
        tuple(endpoint for listing in listings.values() for endpoint in listing.endpoints),
        tuple(
            SkippedContainer(host, to_safe_line(name), to_safe_line(why))
            for host, reply in start_replies.items()
            for name, why in reply.skipped
        ),
        lost | agents.lost,
        tuple(port for listing in listings.values() for port in listing.published),
        tuple(call._replace(host=host) for host, reply in start_replies.items() for call in reply.calls),
        {host: frozenset(reply.addresses) for host, reply in start_replies.items()},
    )


def _run_probe_round(
    agents: CheckAgents,
    settings: Mapping[str, ProbeSettings],
    listings: Mapping[str, Listing],
    intended: Callable[[Result, Published], bool],
) -> list[tuple[Result, bool]]:
    """Have every host send its probes once, and return each result with whether it hit a published port
    that is closed on purpose, as decided by ``intended``. ``listings`` has each host's container endpoints
    and published ports."""
    networks = {host: {e.network_id for e in listing.endpoints} for host, listing in listings.items()}
    groups = {host: {e.terms: e for e in listing.endpoints if e.terms} for host, listing in listings.items()}
    targets_by_host = {}
    for host in listings:
        neighbour_listings = {name: listings[name] for name in select_probed_hosts(settings[host], networks)}
        further = sample_uncovered_groups(settings[host], neighbour_listings, groups)
        targets_by_host[host] = neighbour_listings | further
    ports = {(port.id, port.port): port for listing in listings.values() for port in listing.published}
    judged = []
    for results in agents.call_each(targets_by_host, CheckRequests.measure).values():
        for result in results:
            port = ports.get((result.target_id, result.port)) if result.state in (SUSPECT, FAILED) else None
            is_intended = port is not None and intended(result, port)
            judged.append((result._replace(state=SUSPECT) if is_intended else result, is_intended))
    return judged


def select_probed_hosts(settings: ProbeSettings, networks: Mapping[str, Collection[str]]) -> list[str]:
    """Return the hosts whose containers ``settings.host`` probes: up to `MAX_PROBED_HOSTS` for each of its
    networks. ``networks`` maps each host to the networks that it has containers on.

    The next host in the fleet's order is always included, so that its published ports are probed.
    """
    others = [host.name for host in settings.other_hosts if host.name in networks]
    chosen = set(others[:1])
    for network in networks[settings.host]:
        chosen.update([name for name in others if network in networks[name]][:MAX_PROBED_HOSTS])
    return [name for name in others if name in chosen]


def sample_uncovered_groups(
    settings: ProbeSettings,
    neighbour_hosts: Collection[str],
    groups: Mapping[str, Mapping[tuple[str, ...], Endpoint]],
) -> dict[str, Listing]:
    """Return extra containers to probe, by host, so that rare ones such as the fleet's only database are
    covered.

    A group is a set of containers that match the same network policy selectors; ``groups`` has one example
    of each per host. One container is picked for each group that is absent from ``neighbour_hosts``, which
    are probed anyway.
    """
    covered = {terms for name in neighbour_hosts for terms in groups[name]}
    found: dict[str, Listing] = {}
    for host in settings.other_hosts:
        if new := {
            terms: endpoint for terms, endpoint in groups.get(host.name, {}).items() if terms not in covered
        }:
            found[host.name] = Listing(tuple(new.values()))
            covered.update(new)
            if len(found) == MAX_PROBED_HOSTS:
                break
    return found
