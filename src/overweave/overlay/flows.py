"""The packets that each host has to send, and the interface by which they should leave. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Interface

from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.known import subnets_of
from overweave.remote.facts.routing import Flow, Traffic
from overweave.remote.facts.tunnel import INTERFACE

from .addresses import Advertise, addresses, underlay_addresses, vxlan_port
from .interface.lookup import backend_of

GOSSIP = "tcp/7946"


def flows(facts: FleetFacts) -> dict[str, list[Flow]]:
    """The flows whose routes are looked up, by host."""
    by_host = {name: list(_to_bridges(facts.hosts[name])) for name in facts.fleet.names}
    data, control = addresses(facts)[0], backend_of(facts.fleet).control_addresses(facts)
    for traffic, own, port in (
        (Traffic.VXLAN, data, f"udp/{vxlan_port(facts)}" if vxlan_port(facts) else ""),
        (Traffic.CONTROL, control, GOSSIP),
    ):
        peers = _known_by(facts, own, control=traffic is Traffic.CONTROL)
        for name, advertise in own.items():
            if _has_plain_routes(facts, name):
                others = [address for peer, address in peers.items() if peer != name]
                by_host[name].append(_flow(traffic, advertise, others, port))
    if tunnel := facts.fleet.tunnel:
        outside = underlay_addresses(facts)[0]
        for name, advertise in outside.items():
            running = facts.hosts[name].tunnel.running
            ends = [p.at for p in running.peers] if running else [a.address for a in outside.values()]
            by_host[name].append(_flow(Traffic.WIREGUARD, advertise, ends, f"udp/{tunnel.port}"))
    return by_host


def owners(facts: FleetFacts) -> dict[str, str]:
    """The host that each address of a flow belongs to."""
    known = (
        {name: advertise.address for name, advertise in underlay_addresses(facts)[0].items()},
        _known_by(facts, backend_of(facts.fleet).control_addresses(facts), control=True),
        _known_by(facts, addresses(facts)[0], control=False),
    )
    return {address: name for by_name in known for name, address in by_name.items()}


def in_vpn(facts: FleetFacts) -> dict[str, str]:
    """The hosts that advertise the interface of a tunnel of their own, with its name. Needs ``machines``."""
    return {
        name: own.interface
        for name, own in addresses(facts)[0].items()
        if name in facts.machines and own.interface in facts.machines[name].routing.tunnels - {INTERFACE}
    }


def _known_by(facts: FleetFacts, own: Mapping[str, Advertise], *, control: bool) -> dict[str, str]:
    routers = backend_of(facts.fleet).routers(facts, control=control)
    return {name: advertise.address for name, advertise in own.items()} | routers


def _has_plain_routes(facts: FleetFacts, name: str) -> bool:
    """Whether the overlay's packets should follow the route of the advertised interface. Not while a tunnel
    is still to come up, and not if rules lead them into it: the tunnel's own script looks those up."""
    host, tunnel = facts.hosts[name], facts.fleet.tunnel
    if host.tunnel.routes.ports:
        return False
    return not tunnel or (not tunnel.keeping and host.interfaces.named(INTERFACE) is not None)


def _flow(traffic: Traffic, own: Advertise, peers: Iterable[str], port: str) -> Flow:
    ipv6 = ":" in own.address
    others = (peer for peer in peers if peer and peer != own.address and (":" in peer) == ipv6)
    return Flow(traffic, tuple(others), own.interface, own.address, port)


def _to_bridges(host: HostFacts) -> Iterator[Flow]:
    """A bridge that is down has no route, and no container."""
    subnets = set(subnets_of(host, "bridge"))
    routed = {(route.interface, route.destination) for route in host.interfaces.routes if not route.gateway}
    for interface in host.interfaces.all:
        for own in interface.addresses:
            if own.network in subnets and (interface.name, own.network) in routed:
                yield Flow(Traffic.BRIDGE, _containers(host, own), interface.name, str(own.ip))


def _containers(host: HostFacts, bridge: IPv4Interface) -> tuple[str, ...]:
    """The address of a bridge's first container, and one in each narrower route."""
    subnet = bridge.network
    routes = (*host.interfaces.routes, *host.policy_routes)
    parts = (r.destination for r in routes if r.destination.subnet_of(subnet))
    unusable = (subnet.network_address, bridge.ip, subnet.broadcast_address)
    firsts = (next((a for a in part if a not in unusable), None) for part in (subnet, *parts))
    return tuple(dict.fromkeys(str(address) for address in firsts if address))
