"""Traces the path between two slices of a routed network, and judges packets by its policy."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from overweave.agent.model import policy
from overweave.agent.model.policy import (
    EGRESS,
    INGRESS,
    LAST_PORT,
    PROTOCOLS,
    Policy,
    Ports,
    Rule,
    describe_selector,
)
from overweave.agent.model.routed_config import DEVICE, FLANNEL, VXLAN, RoutedConfig
from overweave.agent.model.segments import FLOOD_MAC, Segment
from overweave.core.command import CommandResult
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.traffic.trace import between_hosts
from overweave.traffic.trace.ends import (
    HostBridge,
    PathEnd,
    build_link_hop,
    check_link_up,
    get_host_namespace,
)
from overweave.traffic.trace.model import (
    ForbiddenPacket,
    Hop,
    HopKind,
    HopProblem,
    SelectingRule,
    TracedNetwork,
)
from overweave.traffic.trace.tracer import Carrier, Tracer

from .facts.routed import CONFIG_QUERY, POLICY_QUERY, parse_config_or_none, parse_policy_or_closed

DRIVER = "routed"
REPAIR_HINT = "`overweave repair` restores it"


@frozen
class RoutedCarrier(Carrier):
    """One host's routed network settings and access rules, as needed to trace a packet's path through it."""

    config: RoutedConfig
    rules: tuple[Rule, ...] = ()

    driver = DRIVER

    @property
    def vtep(self) -> str:
        """The host's address as a VXLAN tunnel endpoint."""
        return self.config.local_member.address

    @property
    def port(self) -> int:
        """The UDP port of VXLAN."""
        return self.config.port

    def list_route_targets(self, peers: Sequence[ContainerFact], network_id: str) -> list[str]:
        """Return the peer containers' addresses on the network, for which the trace looks up the host's
        routes."""
        return [endpoint.address for peer in peers if (endpoint := peer.endpoint(network_id))]

    def list_hops(
        self, source: PathEnd, target: PathEnd, network: TracedNetwork, known: Mapping[str, str]
    ) -> list[Hop]:
        """Return the hops from the source host's bridge to the target's. ``known`` maps addresses to host
        names."""
        if segment := self.config.find_segment(network.name):
            return _build_segment_hops(source, target, network, segment)
        return build_routed_hops(source, target, network, known)

    def find_denial(
        self, client: PathEnd, server: PathEnd, packet: Ports, *, dropped: bool
    ) -> ForbiddenPacket | None:
        """Explain which access rules forbid this packet from client to server; None if it is allowed.

        ``dropped``, whether the packet was seen to be dropped, is copied into the result.
        """
        if not self.rules:
            return None
        ends = tuple(
            policy.ConnectionEnd(end.endpoint.address, end.container.terms) for end in (client, server)
        )
        enforced = Policy(self.rules, self.config)
        if denial := enforced.find_denial(ends[0], ends[1], packet.protocol, packet.first):
            selectors = ((n, describe_selector(self.rules[n - 1].selector)) for n in denial.numbers)
            return ForbiddenPacket(
                client.label,
                server.label,
                str(packet),
                "ingress" if denial.direction == INGRESS else "egress",
                tuple(SelectingRule(number, to_safe_line(words, 100)) for number, words in selectors),
                tuple(map(str, _iter_allowed_ports(enforced, *ends))),
                dropped,
            )
        return None


class RoutedTracer(Tracer):
    """The packet tracer's support for routed networks, which reads each host's agent settings and policy
    file."""

    queries = (CONFIG_QUERY, POLICY_QUERY)

    def parse_carrier(self, results: Sequence[CommandResult], network: str) -> Carrier | None:
        """Parse a host's agent settings and access policy from the query results; None unless they are for
        ``network``."""
        settings, rules = results
        config = parse_config_or_none(settings.stdout)
        return (
            RoutedCarrier(config, parse_policy_or_closed(rules.stdout))
            if config and network in config.networks.values()
            else None
        )

    def align_network_ids(
        self, session: Session, first: ContainerFact, second: ContainerFact
    ) -> ContainerFact:
        """Return ``second`` with the Docker network id that ``first`` has for their common routed network;
        ids differ per host."""
        return unify_routed_network_id(session, first, second)


TRACER = RoutedTracer()


def _get_config(end: PathEnd) -> RoutedConfig:
    """Return the routed network settings of the host at this end of the traced path."""
    assert isinstance(end.side.carrier, RoutedCarrier)
    return end.side.carrier.config


def unify_routed_network_id(session: Session, first: ContainerFact, second: ContainerFact) -> ContainerFact:
    """Return the container ``second`` with its routed network's id replaced by the id that ``first`` has for
    it.

    Each host has its own Docker id for the same routed network, so the ids could not be compared otherwise.
    """
    ids = {endpoint.network: endpoint.network_id for endpoint in first.endpoints}
    if not any(ids.get(e.network, e.network_id) != e.network_id for e in second.endpoints):
        return second
    first_config, second_config = (
        parse_config_or_none(session.hosts[end.host].ask(CONFIG_QUERY)[0].stdout) for end in (first, second)
    )
    if not (
        first_config
        and second_config
        and (first_config.network, first_config.subnet) == (second_config.network, second_config.subnet)
    ):
        return second
    ids = {name: network_id for name, network_id in ids.items() if name in first_config.networks.values()}
    endpoints = (replace(e, network_id=ids.get(e.network, e.network_id)) for e in second.endpoints)
    return replace(second, endpoints=tuple(endpoints))


def build_routed_hops(
    source: PathEnd, target: PathEnd, network: TracedNetwork, hosts_by_address: Mapping[str, str]
) -> list[Hop]:
    """Return the hops from one host's bridge to the other's."""
    near, far = _get_config(source), _get_config(target)
    if near.mode == FLANNEL:
        return _build_flannel_hops(source, target)
    route = _build_route_hop(source, target, near)
    if near.mode != VXLAN:
        return [route, _build_host_interface_hop(source, near), _build_host_interface_hop(target, far)]
    source_switch, target_switch = (
        HostBridge(end.side, get_host_namespace(end.side), end.side.own and end.side.own.only(DEVICE), "")
        for end in (source, target)
    )
    # What is wrong with these is the agent's to correct.
    gateway = replace(target.endpoint, address=far.gateways(far.number)[0], mac=far.local_member.mac)
    next_hop, vtep = replace(target, endpoint=gateway), target.side.vtep
    agent_hops = (
        between_hosts.build_vxlan_hop(source_switch, target_switch, network, is_sender=True),
        between_hosts.build_neighbour_hop(source_switch, next_hop),
        between_hosts.build_fdb_hop(source_switch, next_hop, vtep, hosts_by_address),
        between_hosts.build_vxlan_hop(target_switch, source_switch, network, is_sender=False),
    )
    return [route, *_add_underlay_hops(agent_hops, source, target_switch)]


def _build_segment_hops(
    source: PathEnd, target: PathEnd, network: TracedNetwork, segment: Segment
) -> list[Hop]:
    """Return the hops between two hosts' bridges of a further network."""
    near, far = (
        HostBridge(end.side, get_host_namespace(end.side), end.side.own, segment.bridge)
        for end in (source, target)
    )
    entries = source.side.own.only(segment.device).forwarding if source.side.own else ()
    vtep = target.side.vtep
    is_flooded = any((entry.mac, entry.vtep) == (FLOOD_MAC, vtep) for entry in entries)
    problem = HopProblem(f"no entry floods to {target.side.host} ({vtep}), so ARP does not arrive there", "")
    description = "broadcasts go to all hosts, and the device learns from the answers which host has a MAC"
    agent_hops = (
        between_hosts.build_vxlan_hop(near, far, network, is_sender=True),
        Hop(
            HopKind.FORWARDING,
            near.space,
            FLOOD_MAC,
            description,
            (f"-> {vtep}",),
            () if is_flooded else (problem,),
        ),
        between_hosts.build_vxlan_hop(far, near, network, is_sender=False),
    )
    return _add_underlay_hops(agent_hops, source, far)


def _add_underlay_hops(agent_hops: Sequence[Hop], source: PathEnd, target_switch: HostBridge) -> list[Hop]:
    """Put the hosts' own interfaces before the last of the hops that the agents keep correct."""
    vtep = target_switch.side.vtep
    *sending, receiving = (
        replace(hop, problems=tuple(replace(p, fix=REPAIR_HINT) for p in hop.problems)) for hop in agent_hops
    )
    underlay = (
        between_hosts.build_egress_hop(source.side, target_switch.side, vtep),
        between_hosts.build_ingress_hop(target_switch, source.side.vtep, vtep),
    )
    return [*sending, *underlay, receiving]


def _build_flannel_hops(source: PathEnd, target: PathEnd) -> list[Hop]:
    """Return the hops for the route and the interfaces that flannel uses. Its backend decides which
    interfaces these are, and how packets travel between them."""
    config, description = _get_config(source), "flannel carries the packet between the hosts"
    near, far = source.side.routes[target.endpoint.address], target.side.routes[source.endpoint.address]
    flannel_hops = [_build_route_hop(source, target, config._replace(interface=near.device or "flannel"))]
    for end, route in ((source, near), (target, far)):
        if route.device:
            flannel_hops.append(
                replace(
                    _build_host_interface_hop(end, config._replace(interface=route.device)), what=description
                )
            )
    fix = "restart flanneld there"
    return [replace(hop, problems=tuple(replace(p, fix=fix) for p in hop.problems)) for hop in flannel_hops]


def _build_route_hop(source: PathEnd, target: PathEnd, config: RoutedConfig) -> Hop:
    """Return the trace's hop for the source host's route to the target container, flagged if it uses the
    wrong device."""
    address = target.endpoint.address
    route, description = (
        source.side.routes[address],
        f"{source.side.host} routes the slice of {target.side.host}",
    )
    symptom = f"the route to {address} goes by {route.device}, not by {config.device}"
    if route.problem:
        symptom = f"no route to {address}: the kernel says {route.problem}"
    problems = () if route.device == config.device else (HopProblem(symptom, REPAIR_HINT),)
    details = (*([f"via {route.gateway}"] if route.gateway else []), route.device or "nowhere")
    return Hop(HopKind.ROUTE, get_host_namespace(source.side), address, description, details, problems)


def _build_host_interface_hop(end: PathEnd, config: RoutedConfig) -> Hop:
    """Return the trace's hop for the interface that carries the packet between hosts at this end of the
    path: the host's network interface, or its WireGuard device."""
    space, link = get_host_namespace(end.side), end.side.own.link(config.device) if end.side.own else None
    kind = HopKind.UNDERLAY if config.interface else HopKind.TUNNEL
    description = f"the packet passes it {'as it is' if config.interface else 'to and from WireGuard'}"
    if link is None:
        return Hop(
            kind,
            space,
            "(none)",
            description,
            (),
            (HopProblem(f"there is no interface {config.device}", REPAIR_HINT),),
        )
    return build_link_hop(
        kind, space, link, description, [f"MTU {link.mtu}"], list(check_link_up(link, space))
    )


def _iter_allowed_ports(
    host_policy: Policy, client: policy.ConnectionEnd, server: policy.ConnectionEnd
) -> Iterator[Ports]:
    """Yield the port ranges at which the access policy lets the client connect to the server.

    Only ports at the boundaries of the rules' port ranges are evaluated, since the result is constant
    between them.
    """
    allows = [
        *(host_policy.list_allowed_peers(EGRESS, client.terms) or ()),
        *(host_policy.list_allowed_peers(INGRESS, server.terms) or ()),
    ]
    for protocol in PROTOCOLS:
        named = (span for allow in allows for span in allow.ports if span.protocol == protocol)
        edges = sorted({0, LAST_PORT + 1, *(edge for span in named for edge in (span.first, span.last + 1))})
        spans: list[Ports] = []
        for first, end in pairwise(edges):
            if not host_policy.find_denial(client, server, protocol, first):
                is_adjacent = spans and spans[-1].last + 1 == first
                spans.append(Ports(protocol, spans.pop().first if is_adjacent else first, end - 1))
        yield from spans
