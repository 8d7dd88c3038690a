"""The packets that each host has to send, and the interface by which they should leave. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Interface
from itertools import chain

from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.needed_subnets import list_docker_subnets
from overweave.remote.facts.net.routing import ExpectedRoute, Traffic

from .addresses import choose_advertise_addresses, choose_underlay_addresses, get_vxlan_port

GOSSIP_PORT_SPEC = "tcp/7946"


def list_expected_flows(facts: FleetFacts) -> dict[str, list[ExpectedRoute]]:
    """Return, by host, the interface and source address that each kind of traffic should use, for comparison
    with the actual routes: VXLAN, control plane, WireGuard, and traffic to Docker's bridges."""
    by_host = {name: list(_iter_bridge_flows(facts.hosts[name])) for name in facts.fleet.names}
    data, control = choose_advertise_addresses(facts)[0], backend_of(facts.fleet).control_addresses(facts)
    for traffic, plane_addresses, port in (
        (Traffic.VXLAN, data, f"udp/{get_vxlan_port(facts)}" if get_vxlan_port(facts) else ""),
        (Traffic.CONTROL, control, GOSSIP_PORT_SPEC),
    ):
        peers = _get_visible_addresses(facts, plane_addresses, control=traffic is Traffic.CONTROL)
        for name, advertise in plane_addresses.items():
            if _has_plain_routes(facts, name):
                destinations = [address for peer, address in peers.items() if peer != name]
                by_host[name].append(_build_flow(traffic, advertise, destinations, port))
    if tunnel := facts.fleet.tunnel:
        underlay = choose_underlay_addresses(facts)[0]
        for name, advertise in underlay.items():
            running = facts.hosts[name].tunnel.running
            ends = [p.at for p in running.peers] if running else [a.address for a in underlay.values()]
            by_host[name].append(_build_flow(Traffic.WIREGUARD, advertise, ends, f"udp/{tunnel.port}"))
    return by_host


def map_address_owners(facts: FleetFacts) -> dict[str, str]:
    """Map each underlay, advertised or NAT address in the fleet to its host's name."""
    known = (
        {name: advertise.address for name, advertise in choose_underlay_addresses(facts)[0].items()},
        _get_visible_addresses(facts, backend_of(facts.fleet).control_addresses(facts), control=True),
        _get_visible_addresses(facts, choose_advertise_addresses(facts)[0], control=False),
    )
    return {address: name for by_name in known for name, address in by_name.items()}


def find_vpn_interfaces(facts: FleetFacts) -> dict[str, str]:
    """Return the interface name for each host that advertises a VPN interface other than Overweave's tunnel.
    The facts must include ``machines``."""
    return {
        name: advertise.interface
        for name, advertise in choose_advertise_addresses(facts)[0].items()
        if name in facts.machines
        and advertise.interface in facts.machines[name].routing.tunnels - {INTERFACE}
    }


def _get_visible_addresses(
    facts: FleetFacts, advertised: Mapping[str, Advertise], *, control: bool
) -> dict[str, str]:
    """Return, by host, the address at which peers reach that host: the address of its NAT router if it has
    one, or else the advertised address. ``control`` selects control plane traffic instead of data traffic."""
    routers = backend_of(facts.fleet).routers(facts, control=control)
    return {name: advertise.address for name, advertise in advertised.items()} | routers


def _has_plain_routes(facts: FleetFacts, name: str) -> bool:
    """Return whether a host's overlay packets are expected to leave by its advertised interface.

    This is false while a planned WireGuard tunnel is not up yet. It is also false if policy routing
    diverts the packets into the tunnel; the tunnel's own script checks those routes.
    """
    host, tunnel = facts.hosts[name], facts.fleet.tunnel
    if host.tunnel.routes.ports:
        return False
    return not tunnel or (not tunnel.keeping and host.interfaces.named(INTERFACE) is not None)


def _build_flow(traffic: Traffic, source: Advertise, peers: Iterable[str], port: str) -> ExpectedRoute:
    """Build the expected route for one kind of traffic, from a host's address to its peers of the same IP
    family."""
    is_ipv6 = ":" in source.address
    destinations = (peer for peer in peers if peer and peer != source.address and (":" in peer) == is_ipv6)
    return ExpectedRoute(traffic, tuple(destinations), source.interface, source.address, port)


def _iter_bridge_flows(host: HostFacts) -> Iterator[ExpectedRoute]:
    """Yield the expected route from the host to the containers on each Docker bridge. A bridge that is down
    has no route and no container."""
    subnets = set(list_docker_subnets(host, "bridge"))
    routed = {(route.interface, route.destination) for route in host.interfaces.routes if not route.gateway}
    for interface in host.interfaces.all:
        for bridge_address in interface.addresses:
            if bridge_address.network in subnets and (interface.name, bridge_address.network) in routed:
                yield ExpectedRoute(
                    Traffic.BRIDGE,
                    _sample_container_addresses(host, bridge_address),
                    interface.name,
                    str(bridge_address.ip),
                )


def _sample_container_addresses(host: HostFacts, bridge: IPv4Interface) -> tuple[str, ...]:
    """Return addresses for testing the routes to a Docker bridge: its subnet's first container address, and
    one inside each more specific route that could divert traffic."""
    subnet = bridge.network
    routes = (*host.interfaces.routes, *host.policy_routes)
    parts = (r.destination for r in routes if r.destination.subnet_of(subnet))
    unusable = (subnet.network_address, bridge.ip, subnet.broadcast_address)
    # A segment's containers begin after the bridge's address, and the host may have the subnet's first one.
    firsts = (
        next((a for a in chain([bridge.ip + 1], part) if a in part and a not in unusable), None)
        for part in (subnet, *parts)
    )
    return tuple(dict.fromkeys(str(address) for address in firsts if address))
