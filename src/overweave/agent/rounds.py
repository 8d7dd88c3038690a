"""Plans what a host measures in a round."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING

from .expectations import UNTESTED, Expectations, with_policy
from .grace import Grace
from .listeners import ANY
from .measurements import (
    DISCARD,
    kept_out,
    local_port,
    reach,
    reach_fleet,
    remote_port,
    run,
)
from .name_measurements import reach_target, resolve, resolve_outside
from .namespaces import HOST
from .pairing import name_pairs, peer_pairs
from .planned import Planned, aimed, subject_of
from .proxies import Proxies
from .records import (
    EGRESS,
    KINDS,
    NAMES,
    NO_TARGET,
    NOT_STARTED,
    OUTSIDE_NAMES,
    PEERS,
    POLICY,
    PORTS,
    Endpoint,
    Listing,
    Published,
    Result,
    Settings,
    is_ip,
)
from .resolv_conf import HOST_FILES, host_name_servers, is_public
from .sender import Probe
from .service_rounds import plan_mesh_calls, plan_service_calls
from .survey import Container, Survey
from .trial_rounds import TrialRounds, through_proxy

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from .pairing import Pair

LOOPBACK = {ANY: "127.0.0.1", "::": "::1"}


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
    def __init__(self, settings: Settings, kinds: Collection[str] = KINDS, *, in_turns: bool = False) -> None:
        self._kinds, self._proxies, self._grace = kinds, Proxies(), Grace()
        self._trials = TrialRounds(settings.host, in_turns=in_turns)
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
        differing = self._trials.other_policies(survey.listing, others, started)
        unstarted = (
            Result(NOT_STARTED, source_host=self._settings.host, source=name, source_id=name, problem=why)
            for name, why in survey.host.unstarted
        )
        results = [(result, False) for result in (*more, *differing, *unstarted)]
        for (subject, _, young), outcome in zip(planned, run([one.measurement for one in planned])):
            # The inventory's targets measure egress, too.
            if not outcome.check or (outcome.check == NO_TARGET and self._settings.targets):
                continue
            probe, host = outcome.probe, outcome.host or subject.target_host
            result = subject._replace(check=outcome.check, problem=outcome.problem, target_host=host)
            if probe:
                result = result._replace(address=probe.address, port=probe.port)
            results.append((result, young))
        return self._grace.judge(results, self._settings.accepts, started)

    def _plan(self, survey: Survey, others: Mapping[str, Listing], briefly: str) -> Iterator[Planned]:
        own, expected = survey.listing, survey.expected
        containers = {e.id: one for one in survey.containers for e in one.endpoints}
        endpoints = {e.id: e for one in (*others.values(), own) for e in one.endpoints}
        stale = dict(stale_entries(survey, endpoints.values()))
        chosen = {PEERS: peer_pairs(own, others, briefly), NAMES: [*stale, *name_pairs(own, others.values())]}
        for kind, pairs in chosen.items():
            for source, to in self._with_failing(kind, pairs, endpoints):
                if kind == NAMES:
                    asker = containers[source.id]
                    measurement = resolve(
                        source, asker.resolvers, to, stale.get((source, to), ""), asker.options
                    )
                elif allowed := _as_allowed(expected, source, to):
                    measurement = reach(source, allowed)
                else:
                    continue
                subject = aimed(subject_of(kind, source), to)._replace(network=source.network)
                yield Planned(subject, measurement, source.young or to.young)
        yield from plan_service_calls(own.endpoints, endpoints.values())
        yield from plan_mesh_calls(
            self._settings.host, self._settings.own.address or LOOPBACK[ANY], survey.host.mesh
        )
        listed = host_name_servers(HOST_FILES[:1]) if NAMES in self._kinds else []
        name_servers = [server for server in listed if not is_public(server)]
        self._proxies.next_round(own.published)
        for container in survey.containers:
            yield from self._egress(container, expected, name_servers) if container.egress else ()
            yield from self._local_ports(container, own, expected)
        yield from self._remote_ports(others, expected)
        if expected and POLICY in self._kinds:
            yield from self._trials.plan(expected, own, others.values(), self._grace.failing)

    def _with_failing(self, kind: str, pairs: list[Pair], endpoints: Mapping[str, Endpoint]) -> list[Pair]:
        """When containers come and go, the others pair up differently. A pair that fails has to stay."""
        ends = ((endpoints.get(a), endpoints.get(b)) for its, a, b, _ in self._grace.failing if its == kind)
        failing = [(source, to) for source, to in ends if source and to and (kind == PEERS or to.name)]
        return [(source, to) for source, to in dict.fromkeys(pairs + failing) if source.id != to.id]

    def _egress(
        self, container: Container, expected: Expectations | None, name_servers: list[str]
    ) -> Iterator[Planned]:
        own = container.endpoints[0]
        subject, denial, resolves = subject_of(EGRESS, own), None, True
        if expected and (client := with_policy(container.endpoints, container.outward)):
            denial = partial(expected.outward, client)
            resolves = expected.resolves(client, (*container.resolvers, *container.upstream))
        for host in self._outside[:1]:
            yield Planned(subject, reach_fleet(own.namespace, self._outside, denial), own.young)
            if denial and (denied := denial(host.address, host.port)):
                closed = kept_out(Probe(own.namespace, host.address, host.port), denied)
                yield Planned(subject._replace(target_host=host.name, target_id=host.name), closed, own.young)
        if resolves and name_servers and container.options.stays_private:
            lookup = resolve_outside(own.namespace, container.resolvers, container.options, name_servers)
            yield Planned(
                subject._replace(target="outside names", target_id=OUTSIDE_NAMES), lookup, own.young
            )
        for target in self._settings.targets:
            if resolves or is_ip(target.host):
                named = subject._replace(target=str(target), target_id=str(target))
                measurement = reach_target(own.namespace, container.resolvers, target, denial)
                yield Planned(named, measurement, own.young)

    def _local_ports(
        self, container: Container, own: Listing, expected: Expectations | None
    ) -> Iterator[Planned]:
        namespace = container.endpoints[0].namespace
        for port in container.published:
            outer = [self._settings.own.address] if port.address == ANY else []
            for address in filter(None, (*outer, LOOPBACK.get(port.address, port.address))):
                proxied = partial(self._proxies.target, port)
                measurement = local_port(address, port, namespace, proxied)
                if expected and (server := with_policy(container.endpoints, port.inner_address)):
                    yield from through_proxy(expected, own, server, port, address)
                    if denied := expected.by_own_host(server, port.inner_port, address, proxied):
                        measurement = kept_out(Probe(HOST, address, port.port, watch=(namespace,)), denied)
                yield Planned(self._to_port(port, address), measurement, port.young)

    def _remote_ports(
        self, others: Mapping[str, Listing], expected: Expectations | None
    ) -> Iterator[Planned]:
        """Those of the next host in the ring. Other addresses than its own may mean this host, too."""
        own = self._settings.own.address
        for host in self._outside[:1]:
            listing = others.get(host.name, Listing())
            for port in (port for port in listing.published if port.address in (ANY, host.address)):
                measurement = remote_port(host.address, port.port)
                if (server := with_policy(listing.endpoints, port.inner_address)) and server.terms:
                    if not (own and expected and server.policy == expected.digest):
                        continue
                    if denied := expected.denial(own, server, port.inner_port):
                        # With a tunnel, a host may be behind a router, whose address the policy would see.
                        denied = denied if host.address == host.inner_address else UNTESTED
                        measurement = kept_out(Probe(HOST, host.address, port.port), denied, resets=False)
                yield Planned(self._to_port(port, host.address), measurement, port.young)

    def _to_port(self, port: Published, address: str) -> Result:
        return aimed(Result(PORTS, source_host=self._settings.host, source_id=f"{address}:{port.port}"), port)


def _as_allowed(expected: Expectations | None, source: Endpoint, to: Endpoint) -> Endpoint | None:
    """The target with only the ports that the source may reach; None if there is none, or that is unknown."""
    # Each host applies its own rules to both ends, also to one that its own host lists without terms.
    if source.policy != to.policy:
        return None
    if not (source.terms or to.terms):
        return to
    if not expected:
        return None
    ports = tuple(port for port in to.ports or (DISCARD,) if not expected.denial(source, to, port))
    return to._replace(ports=to.ports and ports) if ports else None
