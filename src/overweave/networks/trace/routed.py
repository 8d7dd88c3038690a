"""The path between two slices of a routed network."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from overweave.agent.routed_config import DEVICE, FLANNEL, VXLAN, Config
from overweave.overlay.session import Session
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.routed import SETTINGS, config_of

from . import between_hosts
from .ends import End, Switch, down, link_hop, own_space
from .model import Hop, Kind, Network, Problem

DRIVER = "routed"
REPAIR = "`fab repair` restores it"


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
    near, far = source.side.routed, target.side.routed
    assert near
    assert far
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
    assert source.side.routed
    config, what = source.side.routed, "flannel carries the packet between the hosts"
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
