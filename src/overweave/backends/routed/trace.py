"""Traces the path between two slices of a routed network, and judges packets by its policy."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from overweave.agent import policy
from overweave.agent.policy import EGRESS, INGRESS, LAST_PORT, PROTOCOLS, Policy, Ports, Rule, describe
from overweave.agent.routed_config import DEVICE, FLANNEL, VXLAN, Config
from overweave.core.command import Result
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.networks.trace import between_hosts
from overweave.networks.trace.ends import End, Switch, down, link_hop, own_space
from overweave.networks.trace.model import Forbidden, Hop, Kind, Network, Problem, Selecting
from overweave.networks.trace.tracer import Carrier, Tracer
from overweave.overlay.session import Session
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.routed import RULES, SETTINGS, config_of, policy_of

DRIVER = "routed"
REPAIR = "`fab repair` restores it"


@frozen
class RoutedCarrier(Carrier):
    """Holds the settings and the policy that one host has."""

    config: Config
    rules: tuple[Rule, ...] = ()

    driver = DRIVER

    @property
    def vtep(self) -> str:
        return self.config.own.address

    @property
    def port(self) -> int:
        return self.config.port

    def list_route_targets(self, peers: Sequence[ContainerFact], network_id: str) -> list[str]:
        return [endpoint.address for peer in peers if (endpoint := peer.endpoint(network_id))]

    def list_hops(self, source: End, target: End, network: Network, known: Mapping[str, str]) -> list[Hop]:
        return hops(source, target, network, known)

    def find_denial(self, client: End, server: End, packet: Ports, *, dropped: bool) -> Forbidden | None:
        if not self.rules:
            return None
        ends = tuple(policy.End(end.endpoint.address, end.container.terms) for end in (client, server))
        enforced = Policy(self.rules, self.config)
        if denial := enforced.denial(ends[0], ends[1], packet.protocol, packet.first):
            selectors = ((n, describe(self.rules[n - 1].selector)) for n in denial.numbers)
            return Forbidden(
                client.label,
                server.label,
                str(packet),
                "ingress" if denial.direction == INGRESS else "egress",
                tuple(Selecting(number, one_line(words, 100)) for number, words in selectors),
                tuple(map(str, _allowed(enforced, *ends))),
                dropped,
            )
        return None


class RoutedTracer(Tracer):
    """Recognizes a routed network by the files of its agent."""

    queries = (SETTINGS, RULES)

    def parse_carrier(self, results: Sequence[Result], network: str) -> Carrier | None:
        settings, rules = results
        config = config_of(settings.stdout)
        return (
            RoutedCarrier(config, policy_of(rules.stdout)) if config and config.network == network else None
        )

    def align_network_ids(
        self, session: Session, first: ContainerFact, second: ContainerFact
    ) -> ContainerFact:
        return as_one_network(session, first, second)


TRACER = RoutedTracer()


def _get_config(end: End) -> Config:
    assert isinstance(end.side.carrier, RoutedCarrier)
    return end.side.carrier.config


def as_one_network(session: Session, first: ContainerFact, second: ContainerFact) -> ContainerFact:
    """``second``, with the id that the host of ``first`` has for a routed network that both are on."""
    ids = {endpoint.network: endpoint.network_id for endpoint in first.endpoints}
    if not any(ids.get(e.network, e.network_id) != e.network_id for e in second.endpoints):
        return second
    one, other = (config_of(session.hosts[end.host].ask(SETTINGS)[0].stdout) for end in (first, second))
    if not (one and other and (one.network, one.subnet) == (other.network, other.subnet)):
        return second
    ids = {name: its for name, its in ids.items() if name == one.network}
    endpoints = (replace(e, network_id=ids.get(e.network, e.network_id)) for e in second.endpoints)
    return replace(second, endpoints=tuple(endpoints))


def hops(source: End, target: End, network: Network, known: Mapping[str, str]) -> list[Hop]:
    """From the bridge of one host to that of the other."""
    near, far = _get_config(source), _get_config(target)
    if near.mode == FLANNEL:
        return _over_flannel(source, target)
    route = _route(source, target, near)
    if near.mode != VXLAN:
        return [route, _interface(source, near), _interface(target, far)]
    here, there = (
        Switch(end.side, own_space(end.side), end.side.own and end.side.own.only(DEVICE), "")
        for end in (source, target)
    )
    # What is wrong with these is the agent's to correct.
    gateway = replace(target.endpoint, address=far.gateways(far.number)[0], mac=far.own.mac)
    next_hop, vtep = replace(target, endpoint=gateway), target.side.vtep
    ours = (
        between_hosts.vxlan(here, there, network, first=True),
        between_hosts.neighbour(here, next_hop),
        between_hosts.forwarding(here, next_hop, vtep, known),
        between_hosts.vxlan(there, here, network, first=False),
    )
    *sending, receiving = (
        replace(hop, problems=tuple(replace(p, fix=REPAIR) for p in hop.problems)) for hop in ours
    )
    underlay = (
        between_hosts.leaving(source.side, target.side, vtep),
        between_hosts.arriving(there, source.side.vtep, vtep),
    )
    return [route, *sending, *underlay, receiving]


def _over_flannel(source: End, target: End) -> list[Hop]:
    """Its backend decides which interface that is, and how packets go from there."""
    config, what = _get_config(source), "flannel carries the packet between the hosts"
    near, far = source.side.routes[target.endpoint.address], target.side.routes[source.endpoint.address]
    found = [_route(source, target, config._replace(interface=near.device or "flannel"))]
    for end, route in ((source, near), (target, far)):
        if route.device:
            found.append(replace(_interface(end, config._replace(interface=route.device)), what=what))
    fix = "restart flanneld there"
    return [replace(hop, problems=tuple(replace(p, fix=fix) for p in hop.problems)) for hop in found]


def _route(source: End, target: End, config: Config) -> Hop:
    address = target.endpoint.address
    route, what = source.side.routes[address], f"{source.side.host} routes the slice of {target.side.host}"
    seen = f"the route to {address} goes by {route.device}, not by {config.device}"
    if route.problem:
        seen = f"no route to {address}: the kernel says {route.problem}"
    problems = () if route.device == config.device else (Problem(seen, REPAIR),)
    shows = (*([f"via {route.gateway}"] if route.gateway else []), route.device or "nowhere")
    return Hop(Kind.ROUTE, own_space(source.side), address, what, shows, problems)


def _interface(end: End, config: Config) -> Hop:
    """The host's own, or that of its tunnel."""
    space, link = own_space(end.side), end.side.own.link(config.device) if end.side.own else None
    kind = Kind.UNDERLAY if config.interface else Kind.TUNNEL
    what = f"the packet passes it {'as it is' if config.interface else 'to and from WireGuard'}"
    if link is None:
        return Hop(
            kind, space, "(none)", what, (), (Problem(f"there is no interface {config.device}", REPAIR),)
        )
    return link_hop(kind, space, link, what, [f"MTU {link.mtu}"], list(down(link, space)))


def _allowed(its: Policy, client: policy.End, server: policy.End) -> Iterator[Ports]:
    """The verdict can only change where the ports of some entry begin or end."""
    allows = [*(its.allowing(EGRESS, client.terms) or ()), *(its.allowing(INGRESS, server.terms) or ())]
    for protocol in PROTOCOLS:
        named = (span for allow in allows for span in allow.ports if span.protocol == protocol)
        edges = sorted({0, LAST_PORT + 1, *(edge for span in named for edge in (span.first, span.last + 1))})
        spans: list[Ports] = []
        for first, end in pairwise(edges):
            if not its.denial(client, server, protocol, first):
                joins = spans and spans[-1].last + 1 == first
                spans.append(Ports(protocol, spans.pop().first if joins else first, end - 1))
        yield from spans
