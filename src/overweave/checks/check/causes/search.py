"""Has the hosts repeat failed probes under observation, and looks for the cause of each."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from ipaddress import AddressValueError

from overweave.agent.check.name_measurements import LOOPBACK_REVERSE_NAME
from overweave.agent.check.requests import CheckRequests
from overweave.agent.linux.namespaces import HOST_NAMESPACE
from overweave.agent.model.records import (
    FAILED,
    LOOKUP,
    OUTSIDE_NAMES,
    PORTS,
    SERVICE_CHECKS,
    TO_FLEET,
    Endpoint,
    Hop,
    LookupTrace,
    Result,
    Route,
)
from overweave.checks.check.last_hop import capture_hops, describe_last_hop, describe_namespace, order_hops
from overweave.checks.check.overlays import OverlayPaths
from overweave.checks.probing.check_agents import CheckAgents
from overweave.checks.probing.check_probes import ProbeOutcome
from overweave.core.findings import Finding
from overweave.core.grouping import group_by_key
from overweave.remote.firewall.rules import Packet

from . import containers
from .places import Place, decode_place
from .walk import PathWalk


class CauseSearch:
    """What the hosts saw while they repeated some failed probes; at most 16. It changes nothing on them."""

    def __init__(
        self, agents: CheckAgents, results: Sequence[Result], probed: ProbeOutcome, overlays: OverlayPaths
    ) -> None:
        self._agents, self._probed, self._overlays = agents, probed, overlays
        self._endpoints = {endpoint.id: endpoint for endpoint in probed.endpoints}
        ends = [
            self._endpoints[i] for r in results for i in (r.source_id, r.target_id) if i in self._endpoints
        ]
        paths = group_by_key(
            (end.host, path)
            for end in ends
            for path in (end.namespace, overlays.find_path(end.host, end))
            if path
        )
        hosts = {host for r in results for host in (r.source_host, r.target_host) if host}
        agents.call_each({host: paths.get(host, []) for host in hosts}, CheckRequests.watch_counters)
        self._lookups = {r: self._trace_lookup(r) for r in results if r.check in (LOOKUP, OUTSIDE_NAMES)}
        self._hops = capture_hops(agents, results, self._endpoints, overlays)
        self._containers = {(end.host, end.namespace) for end in ends}
        self._places = {
            (host, path): place
            for host, states in agents.call(hosts, CheckRequests.read_namespaces).items()
            for path, state in states.items()
            if (place := decode_place(host, path, describe_namespace(path, host, ends, overlays), state))
            and place.links
        }

    def describe_last_hop(self, result: Result) -> str:
        if result not in self._hops:
            return ""
        return describe_last_hop(result, self._hops[result], self._endpoints, self._overlays)

    def find_cause(self, result: Result) -> Finding | None:
        # The search follows only IPv4.
        with suppress(AddressValueError):
            return next(self._list_causes(result), None)
        return None

    def _list_causes(self, result: Result) -> Iterator[Finding]:
        source, target = map(self._endpoints.get, (result.source_id, result.target_id))
        here = self._places.get((result.source_host, source.namespace if source else HOST_NAMESPACE))
        there = self._places.get((result.target_host, target.namespace if target else HOST_NAMESPACE))
        # The path to a service leads through its balancer, which `trace` follows.
        if not here or result.check in SERVICE_CHECKS:
            return
        yield from containers.check_local_ports(here)
        if source and (lookup := self._lookups.get(result)):
            yield from containers.check_lookup(here, lookup, target)
            # Without egress, no name server would answer.
            if result.check == OUTSIDE_NAMES and source not in self._list_failing(source.host, TO_FLEET):
                yield from containers.check_upstream(
                    here, lookup, self._list_failing(source.host, OUTSIDE_NAMES)
                )
        if result in self._hops:
            for place, end in ((here, source), (there, target)):
                yield from containers.check_address(place, end) if place and end else ()
            yield from filter(None, [self._walk_path(result, here, there, self._hops[result])])

    def _list_failing(self, host: str, check: str) -> list[Endpoint]:
        ids = {r.source_id for r in self._probed.results if (r.check, r.state) == (check, FAILED)}
        return [end for end in self._probed.endpoints if end.host == host and end.id in ids]

    def _walk_path(
        self, result: Result, source: Place, target: Place | None, hops: Mapping[str, Sequence[Hop]]
    ) -> Finding | None:
        hosts = {result.source_host, result.target_host} - {""}
        if any(host not in hops or (host, HOST_NAMESPACE) not in self._places for host in hosts):
            return None
        places = {
            key: place
            for key, place in self._places.items()
            if place in (source, target) or (place.host in hosts and key not in self._containers)
        }
        sightings = [
            (places[host, hop.namespace], hop)
            for host, hop in order_hops(result, hops)
            if (host, hop.namespace) in places
        ]
        ports = [
            p.inner_port for p in self._probed.published if result.kind == PORTS and p.id == result.target_id
        ]
        lookup = cache(self._look_up_route)
        return PathWalk(result, (source, target), [*places.values()], sightings, lookup, ports).find_cause()

    def _trace_lookup(self, result: Result) -> LookupTrace | None:
        target = self._endpoints.get(result.target_id)
        name = LOOPBACK_REVERSE_NAME if result.check == OUTSIDE_NAMES else target.name if target else ""
        answers = self._agents.call(
            [result.source_host], CheckRequests.trace_lookup, result.source_id, name, result.target
        )
        return next(iter(answers.get(result.source_host, ())), None)

    def _look_up_route(self, place: Place, packet: Packet) -> Route:
        ends = str(packet.source), str(packet.destination)
        incoming = "" if packet.outgoing else packet.interface
        answers = self._agents.call(
            [place.host],
            CheckRequests.look_up_route,
            place.path,
            *ends,
            packet.protocol,
            packet.port,
            incoming,
        )
        return next(iter(answers.get(place.host, ())), Route())
