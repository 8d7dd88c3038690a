"""Plans what a host measures in a round."""

from __future__ import annotations

import itertools
import time
from functools import partial
from typing import TYPE_CHECKING

from overweave.agent.linux.listeners import ANY_ADDRESS
from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.model.record_json import is_ip
from overweave.agent.model.records import (
    CONNTRACK_FULL,
    EGRESS,
    FULL_CONNTRACK_SHARE,
    KINDS,
    NAMES,
    NO_TARGET,
    NOT_STARTED,
    OUTSIDE_NAMES,
    PEERS,
    POLICY,
    PORTS,
    Endpoint,
    Published,
    Result,
)
from overweave.agent.probe.sender import Probe
from overweave.agent.runtime.resolv_conf import HOST_RESOLV_CONFS, is_public_address, read_host_name_servers

from .expectations import UNTESTED, PolicyExpectations, find_policy_endpoint
from .grace import GracePeriodTracker
from .isolation import plan_isolation_probes
from .listed_ports import ListedPortWatch
from .measurements import (
    DISCARD_PORT,
    measure_egress_to_hosts,
    measure_forbidden_probe,
    measure_local_port,
    measure_peer_reach,
    measure_remote_port,
    run_measurements,
)
from .name_measurements import measure_container_names, measure_egress_target, measure_outside_names
from .pairing import choose_name_pairs, choose_peer_pairs
from .planned import PlannedMeasurement, add_result_target, start_result_from
from .proxies import DockerProxyCache
from .service_rounds import plan_mesh_calls, plan_service_calls
from .survey import Survey, SurveyedContainer
from .trial_rounds import PolicyTrialPlanner, plan_proxy_bypass_probe

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from .pairing import Pair

WILDCARD_TO_LOOPBACK = {ANY_ADDRESS: "127.0.0.1", "::": "::1"}
"""A table that overflows hovers below its limit, because the kernel evicts entries."""


def find_stale_hosts_entries(survey: Survey, endpoints: Iterable[Endpoint]) -> Iterator[tuple[Pair, str]]:
    """Yield each pair whose source has a stale address for the target in its /etc/hosts, together with that
    address. An address is stale if no container of that name has it."""
    by_name: dict[str, list[Endpoint]] = {}
    for endpoint in endpoints:
        by_name.setdefault(endpoint.container, []).append(endpoint)
    for container in survey.containers:
        for name, address in container.hosts_entries:
            targets = by_name.get(name, ())
            if all(target.address != address for target in targets):
                for source in container.endpoints:
                    yield from (
                        ((source, peer), address) for peer in targets if peer.network_id == source.network_id
                    )


class RoundRunner:
    """Plans and runs a host's rounds of measurements, and tracks failures from one round to the next."""

    def __init__(
        self, settings: ProbeSettings, kinds: Collection[str] = KINDS, *, in_turns: bool = False
    ) -> None:
        self._kinds, self._proxies, self._grace = kinds, DockerProxyCache(), GracePeriodTracker()
        self._trials = PolicyTrialPlanner(settings.host, in_turns=in_turns)
        self._turns = itertools.count() if in_turns else None
        self._listed_ports = ListedPortWatch()
        self.apply_settings(settings)

    def apply_settings(self, settings: ProbeSettings) -> None:
        """Use new probe settings from the next round on, without restarting the grace period of failures."""
        self._settings, self._outside = settings, [host for host in settings.other_hosts if host.address]

    def run(
        self, survey: Survey, others: Mapping[str, Listing], more: Iterable[Result] = (), briefly: str = ""
    ) -> list[Result]:
        """Run one round of measurements from this host's containers, and return the results.

        - ``others``: the other hosts' current endpoints and published ports.
        - ``more``: extra results to include. Their failures get a grace period like the measured ones.
        - ``briefly``: the name of a host that gets only a few probes (see `choose_peer_pairs`).
        """
        started = time.monotonic()
        planned = [
            item
            for item in self._plan_measurements(survey, others, briefly)
            if item.subject.kind in self._kinds
        ]
        differing = self._trials.find_policy_mismatches(survey.listing, others, started)
        unstarted = (
            Result(NOT_STARTED, source_host=self._settings.host, source=name, source_id=name, problem=error)
            for name, error in survey.host.unstarted
        )
        results = [(result, False) for result in (*more, *differing, *unstarted)]
        tracked, limit = survey.host.connections
        if tracked >= FULL_CONNTRACK_SHARE * limit > 0:
            problem = f"its conntrack table has {tracked} of at most {limit} entries"
            results.append((Result(CONNTRACK_FULL, source_host=self._settings.host, problem=problem), False))
        for (subject, _, young), outcome in zip(
            planned, run_measurements([item.measurement for item in planned])
        ):
            # The inventory's targets measure egress, too.
            if not outcome.check or (outcome.check == NO_TARGET and self._settings.targets):
                continue
            probe, host = outcome.probe, outcome.host or subject.target_host
            result = subject._replace(check=outcome.check, problem=outcome.problem, target_host=host)
            if probe:
                result = result._replace(address=probe.address, port=probe.port)
            results.append((self._listed_ports.review_result(result), young))
        return self._grace.assign_states(results, self._settings.accepts, started)

    def _plan_measurements(
        self, survey: Survey, others: Mapping[str, Listing], rotating_host: str
    ) -> Iterator[PlannedMeasurement]:
        """Yield a round's measurements of peers, DNS names, Swarm services, egress, published ports and the
        policy. ``rotating_host`` is an extra host that gets only a few probes."""
        local_listing, expected = survey.listing, survey.expected
        containers = {e.id: owner for owner in survey.containers for e in owner.endpoints}
        endpoints = {e.id: e for owner in (*others.values(), local_listing) for e in owner.endpoints}
        stale = dict(find_stale_hosts_entries(survey, endpoints.values()))
        chosen = {
            PEERS: choose_peer_pairs(local_listing, others, rotating_host),
            NAMES: [*stale, *choose_name_pairs(local_listing, others.values())],
        }
        for kind, pairs in chosen.items():
            for source, target in self._add_failing_pairs(kind, pairs, endpoints):
                if kind == NAMES:
                    client = containers[source.id]
                    measurement = measure_container_names(
                        source, client.resolvers, target, stale.get((source, target), ""), client.options
                    )
                elif allowed := _restrict_to_allowed_ports(expected, source, target):
                    measurement = measure_peer_reach(source, allowed)
                else:
                    continue
                subject = add_result_target(start_result_from(kind, source), target)._replace(
                    network=source.network
                )
                yield PlannedMeasurement(subject, measurement, source.young or target.young)
        yield from plan_isolation_probes(
            survey.containers, next(self._turns) if self._turns else None, self._grace.failing
        )
        yield from plan_service_calls(local_listing.endpoints, endpoints.values())
        yield from plan_mesh_calls(
            self._settings.host,
            self._settings.local_host.address or WILDCARD_TO_LOOPBACK[ANY_ADDRESS],
            survey.host.mesh,
        )
        listed = read_host_name_servers(HOST_RESOLV_CONFS[:1]) if NAMES in self._kinds else []
        name_servers = [server for server in listed if not is_public_address(server)]
        self._proxies.start_round(local_listing.published)
        for container in survey.containers:
            yield from self._plan_egress(container, expected, name_servers) if container.egress else ()
            yield from self._plan_local_ports(container, local_listing, expected)
        yield from self._plan_remote_ports(others, expected)
        if expected and POLICY in self._kinds:
            yield from self._trials.plan(expected, local_listing, others.values(), self._grace.failing)

    def _add_failing_pairs(
        self, kind: str, pairs: list[Pair], endpoints: Mapping[str, Endpoint]
    ) -> list[Pair]:
        """Return ``pairs`` plus the container pairs whose measurement of this ``kind`` failed in the last
        round.

        The pairing changes as containers come and go, but a failing pair must be probed again.
        ``endpoints`` has the current endpoints by id.
        """
        ends = (
            (endpoints.get(source_id), endpoints.get(target_id))
            for failed_kind, source_id, target_id, _ in self._grace.failing
            if failed_kind == kind
        )
        failing = [
            (source, target)
            for source, target in ends
            if source and target and source.network_id == target.network_id and (kind == PEERS or target.name)
        ]
        return [
            (source, target) for source, target in dict.fromkeys(pairs + failing) if source.id != target.id
        ]

    def _plan_egress(
        self, container: SurveyedContainer, expected: PolicyExpectations | None, name_servers: list[str]
    ) -> Iterator[PlannedMeasurement]:
        """Plan a container's outbound probes: to another host, to outside DNS and to configured
        destinations."""
        endpoint = container.endpoints[0]
        subject, find_denial, can_resolve = start_result_from(EGRESS, endpoint), None, True
        if expected and (client := find_policy_endpoint(container.endpoints, container.outward)):
            find_denial = partial(expected.find_outbound_denial, client)
            can_resolve = expected.can_query_name_servers(client, (*container.resolvers, *container.upstream))
        # Other hosts drop a container's own address if it comes from outside their networks.
        for host in () if container.keeps_address else self._outside[:1]:
            yield PlannedMeasurement(
                subject,
                measure_egress_to_hosts(
                    endpoint.namespace, self._outside, find_denial, masqueraded=container.masqueraded
                ),
                endpoint.young,
            )
            if find_denial and (denied := find_denial(host.address, host.port)):
                closed = measure_forbidden_probe(Probe(endpoint.namespace, host.address, host.port), denied)
                yield PlannedMeasurement(
                    subject._replace(target_host=host.name, target_id=host.name), closed, endpoint.young
                )
        if can_resolve and name_servers and container.options.stays_private:
            lookup = measure_outside_names(
                endpoint.namespace, container.resolvers, container.options, name_servers
            )
            yield PlannedMeasurement(
                subject._replace(target="outside names", target_id=OUTSIDE_NAMES), lookup, endpoint.young
            )
        for target in self._settings.targets:
            if can_resolve or is_ip(target.host):
                named = subject._replace(target=str(target), target_id=str(target))
                measurement = measure_egress_target(
                    endpoint.namespace, container.resolvers, target, find_denial
                )
                yield PlannedMeasurement(named, measurement, endpoint.young)

    def _plan_local_ports(
        self, container: SurveyedContainer, local_listing: Listing, expected: PolicyExpectations | None
    ) -> Iterator[PlannedMeasurement]:
        """Plan probes from this host to a local container's published ports, which must arrive unless the
        policy forbids them."""
        namespace = container.endpoints[0].namespace
        for port in container.published:
            outer = [self._settings.local_host.address] if port.address == ANY_ADDRESS else []
            for address in filter(None, (*outer, WILDCARD_TO_LOOPBACK.get(port.address, port.address))):
                find_proxy_target = partial(self._proxies.find_target, port)
                measurement = measure_local_port(address, port, namespace, find_proxy_target)
                if expected and (server := find_policy_endpoint(container.endpoints, port.inner_address)):
                    yield from plan_proxy_bypass_probe(expected, local_listing, server, port, address)
                    if denied := expected.find_published_port_denial(
                        server, port.inner_port, address, find_proxy_target
                    ):
                        measurement = measure_forbidden_probe(
                            Probe(HOST_NAMESPACE, address, port.port, watch=(namespace,)), denied
                        )
                yield PlannedMeasurement(self._start_port_result(port, address), measurement, port.young)

    def _plan_remote_ports(
        self, others: Mapping[str, Listing], expected: PolicyExpectations | None
    ) -> Iterator[PlannedMeasurement]:
        """Plan probes of the published ports of one remote host: the next in the host list that has an
        address.

        Only ports bound to that address or to all addresses are probed, since any other address may also
        exist on this host.
        """
        local_address = self._settings.local_host.address
        for host in self._outside[:1]:
            listing = others.get(host.name, Listing())
            for port in (port for port in listing.published if port.address in (ANY_ADDRESS, host.address)):
                measurement = measure_remote_port(host.address, port.port)
                if (server := find_policy_endpoint(listing.endpoints, port.inner_address)) and server.terms:
                    if not (local_address and expected and server.policy == expected.digest):
                        continue
                    if denied := expected.find_denial(local_address, server, port.inner_port):
                        # With a tunnel, a host may be behind a router, whose address the policy would see.
                        denied = denied if host.address == host.inner_address else UNTESTED
                        measurement = measure_forbidden_probe(
                            Probe(HOST_NAMESPACE, host.address, port.port), denied, reset_is_hole=False
                        )
                yield PlannedMeasurement(self._start_port_result(port, host.address), measurement, port.young)

    def _start_port_result(self, port: Published, address: str) -> Result:
        """Return the partial result for a probe from this host to a published port."""
        return add_result_target(
            Result(PORTS, source_host=self._settings.host, source_id=f"{address}:{port.port}"), port
        )


def _restrict_to_allowed_ports(
    expected: PolicyExpectations | None, source: Endpoint, target: Endpoint
) -> Endpoint | None:
    """Return the target with only the ports that the policy lets the source reach, or None if there is no
    such port or the verdict is unknown."""
    # Each host applies its own rules to both ends, also to one that its own host lists without terms.
    if source.policy != target.policy:
        return None
    if not (source.terms or target.terms):
        return target
    if not expected:
        return None
    ports = tuple(
        port for port in target.ports or (DISCARD_PORT,) if not expected.find_denial(source, target, port)
    )
    return target._replace(ports=target.ports and ports) if ports else None
