"""Plans what a host measures in a round."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from .grace import Grace
from .listeners import ANY
from .measurements import local_port, reach, reach_fleet, reach_target, remote_port, resolve, run
from .pairing import name_pairs, peer_pairs
from .proxies import Proxies
from .records import (
    EGRESS,
    KINDS,
    NAMES,
    NO_TARGET,
    PEERS,
    PORTS,
    Endpoint,
    Listing,
    Published,
    Result,
    Settings,
)
from .survey import Container, Survey

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from .measurements import Measurement
    from .pairing import Pair

LOOPBACK = {ANY: "127.0.0.1", "::": "::1"}


class _Planned(NamedTuple):
    subject: Result
    measurement: Measurement
    young: bool


def stale_entries(survey: Survey, endpoints: Iterable[Endpoint]) -> Iterator[tuple[Pair, str]]:
    """The pairs whose source has an address for the target in its /etc/hosts that no container of that name
    has, each with this address."""
    named: dict[str, list[Endpoint]] = {}
    for endpoint in endpoints:
        named.setdefault(endpoint.container, []).append(endpoint)
    for container in survey.containers:
        for name, address in container.pinned:
            targets = named.get(name, ())
            if all(target.address != address for target in targets):
                for source in container.endpoints:
                    yield from (
                        ((source, to), address) for to in targets if to.network_id == source.network_id
                    )


class Rounds:
    def __init__(self, settings: Settings, kinds: Collection[str] = KINDS) -> None:
        self._kinds, self._proxies, self._grace = kinds, Proxies(), Grace()
        self.use(settings)

    def use(self, settings: Settings) -> None:
        """From the next round on. What fails goes on to count."""
        self._settings, self._outside = settings, [host for host in settings.others if host.address]

    def run(
        self, survey: Survey, others: Mapping[str, Listing], more: Iterable[Result] = (), briefly: str = ""
    ) -> list[Result]:
        """Measure once, with listings that were just made. ``more`` are results of the caller, which also
        count only if they last. ``briefly``: see `peer_pairs`."""
        started = time.monotonic()
        planned = [one for one in self._plan(survey, others, briefly) if one.subject.kind in self._kinds]
        results = [(result, False) for result in more]
        for (subject, _, young), outcome in zip(planned, run([one.measurement for one in planned])):
            # The inventory's targets measure egress, too.
            if outcome.check == NO_TARGET and self._settings.targets:
                continue
            probe, host = outcome.probe, outcome.host or subject.target_host
            result = subject._replace(check=outcome.check, problem=outcome.problem, target_host=host)
            if probe:
                result = result._replace(address=probe.address, port=probe.port)
            results.append((result, young))
        return self._grace.judge(results, self._settings.accepts, started)

    def _plan(self, survey: Survey, others: Mapping[str, Listing], briefly: str) -> Iterator[_Planned]:
        own = survey.listing
        resolvers = {e.id: one.resolvers for one in survey.containers for e in one.endpoints}
        endpoints = {e.id: e for one in (*others.values(), own) for e in one.endpoints}
        stale = dict(stale_entries(survey, endpoints.values()))
        chosen = {PEERS: peer_pairs(own, others, briefly), NAMES: [*stale, *name_pairs(own, others.values())]}
        for kind, pairs in chosen.items():
            for source, to in self._with_failing(kind, pairs, endpoints):
                subject = _aimed(_subject(kind, source), to)._replace(network=source.network)
                measurement = (
                    reach(source, to)
                    if kind == PEERS
                    else resolve(source, resolvers[source.id], to, stale.get((source, to), ""))
                )
                yield _Planned(subject, measurement, source.young or to.young)
        self._proxies.next_round(own.published)
        for container in survey.containers:
            yield from self._egress(container) if container.egress else ()
            yield from self._local_ports(container)
        yield from self._remote_ports(others)

    def _with_failing(self, kind: str, pairs: list[Pair], endpoints: Mapping[str, Endpoint]) -> list[Pair]:
        """When containers come and go, the others pair up differently. A pair that fails has to stay."""
        ends = ((endpoints.get(a), endpoints.get(b)) for its, a, b in self._grace.failing if its == kind)
        failing = [(source, to) for source, to in ends if source and to and (kind == PEERS or to.name)]
        return [(source, to) for source, to in dict.fromkeys(pairs + failing) if source.id != to.id]

    def _egress(self, container: Container) -> Iterator[_Planned]:
        own = container.endpoints[0]
        subject = _subject(EGRESS, own)
        if self._outside:
            yield _Planned(subject, reach_fleet(own.namespace, self._outside), own.young)
        for target in self._settings.targets:
            named = subject._replace(target=str(target), target_id=str(target))
            yield _Planned(named, reach_target(own.namespace, container.resolvers, target), own.young)

    def _local_ports(self, container: Container) -> Iterator[_Planned]:
        namespace = container.endpoints[0].namespace
        for port in container.published:
            outer = [self._settings.own.address] if port.address == ANY else []
            for address in filter(None, (*outer, LOOPBACK.get(port.address, port.address))):
                measurement = local_port(address, port, namespace, partial(self._proxies.target, port))
                yield _Planned(self._to_port(port, address), measurement, port.young)

    def _remote_ports(self, others: Mapping[str, Listing]) -> Iterator[_Planned]:
        """Those of the next host in the ring. Other addresses than its own may mean this host, too."""
        for host in self._outside[:1]:
            for port in others.get(host.name, Listing()).published:
                if port.address in (ANY, host.address):
                    subject = self._to_port(port, host.address)
                    yield _Planned(subject, remote_port(host.address, port.port), port.young)

    def _to_port(self, port: Published, address: str) -> Result:
        return _aimed(
            Result(PORTS, source_host=self._settings.host, source_id=f"{address}:{port.port}"), port
        )


def _subject(kind: str, source: Endpoint) -> Result:
    return Result(kind, source_host=source.host, source=source.container, source_id=source.id)


def _aimed(subject: Result, target: Endpoint | Published) -> Result:
    return subject._replace(target_host=target.host, target=target.container, target_id=target.id)
