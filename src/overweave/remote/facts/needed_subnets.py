"""The subnets outside its containers with which a host has to communicate.

A bridge or a route that covers one of them cuts the host off from it, and perhaps from the administrator.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv4Network
from typing import TYPE_CHECKING

from overweave.core.frozen import frozen

if TYPE_CHECKING:
    from .host import HostFacts


PRIVATE_BLOCKS = tuple(IPv4Network(block) for block in ("172.16.0.0/12", "192.168.0.0/16", "10.0.0.0/8"))
SHARED_BLOCKS = (IPv4Network("100.64.0.0/10"), IPv4Network("198.18.0.0/15"))
"""Further ranges that are not public. Carriers and some VPNs assign the first, and tests of network devices
use the second."""


@frozen
class NeededSubnet:
    """A subnet that a host must be able to reach.

    - ``why``: a description of who needs the subnet.
    - ``common``: whether all hosts need it, like the network that ssh comes from, or the network of the other
      hosts.
    - ``wide``: whether it comes from a route to a whole private range, in which a company may have a few
      hosts or none.
    """

    subnet: IPv4Network
    why: str
    common: bool = False
    wide: bool = False


def list_needed_subnets(host: HostFacts) -> tuple[NeededSubnet, ...]:
    """Return the subnets outside its containers that a host must be able to reach."""
    outside = _ExternalAddresses(host)
    return deduplicate_subnets(
        [
            *_list_ssh_and_dns_subnets(host, outside),
            *_list_link_and_route_subnets(host, outside),
            *_list_connected_peers(host, outside),
        ]
    )


def deduplicate_subnets(needs: Iterable[NeededSubnet]) -> tuple[NeededSubnet, ...]:
    """Keep one entry for each subnet, preferring an entry that is common to all hosts."""
    by_subnet: dict[IPv4Network, NeededSubnet] = {}
    for need in sorted(needs, key=lambda need: not need.common):
        by_subnet.setdefault(need.subnet, need)
    return tuple(by_subnet.values())


def list_docker_subnets(host: HostFacts, driver: str = "") -> tuple[IPv4Network, ...]:
    """Return the IPv4 subnets of a host's Docker networks, optionally only of networks with ``driver``."""
    return tuple(
        IPv4Network(subnet, strict=False)
        for network in host.networks
        if driver in ("", network.driver)
        for subnet in network.subnets
        if ":" not in subnet
    )


class _ExternalAddresses:
    """The addresses that a host does not route to the bridges of its own containers."""

    def __init__(self, host: HostFacts) -> None:
        dockers = set(list_docker_subnets(host, "bridge"))
        routes = host.interfaces.routes
        self.bridges = {r.interface for r in routes if r.destination in dockers and not r.gateway}
        self.bridges |= {interface.name for interface in host.interfaces.all if interface.is_dockers}
        # The narrowest route decides.
        narrow_first = sorted(routes, key=lambda route: -route.destination.prefixlen)
        self._routes = [
            (32 - r.destination.prefixlen, int(r.destination.network_address), r.interface in self.bridges)
            for r in narrow_first
        ]

    def has(self, address: IPv4Address) -> bool:
        """Return whether the host routes ``address`` anywhere but to a container bridge."""
        number = int(address)
        for host_bits, network_address, is_bridge in self._routes:
            if number >> host_bits == network_address >> host_bits:
                return not is_bridge
        return True


def _list_ssh_and_dns_subnets(host: HostFacts, outside: _ExternalAddresses) -> Iterator[NeededSubnet]:
    """Yield the source address of the ssh connection and the host's name servers as /32 subnets."""
    ssh_source = host.peers.came_from
    if ssh_source and not ssh_source.is_loopback and outside.has(ssh_source):
        yield NeededSubnet(
            IPv4Network(ssh_source), f"your ssh connection to {host.name} comes from {ssh_source}", True
        )
    for resolver in host.peers.resolvers:
        if not resolver.is_loopback and outside.has(resolver):
            yield NeededSubnet(IPv4Network(resolver), f"{host.name} asks {resolver} for names")


def _list_link_and_route_subnets(host: HostFacts, outside: _ExternalAddresses) -> Iterator[NeededSubnet]:
    """Yield the subnets of a host's interfaces and routes, and its routers, skipping container bridges and
    default routes."""
    main_addresses = {host.reached_at, host.advertised}
    for interface in host.interfaces.all:
        if interface.name not in outside.bridges:
            for address in interface.addresses:
                network, common = address.network, str(address.ip) in main_addresses
                yield NeededSubnet(network, f"{interface.name} of {host.name} is in {network}", common)
    for route in (*host.interfaces.routes, *host.policy_routes):
        if route.interface in outside.bridges or not route.destination.prefixlen:
            continue
        destination = route.destination
        wide = any(destination.supernet_of(block) for block in (*PRIVATE_BLOCKS, *SHARED_BLOCKS))
        yield NeededSubnet(
            destination, f"{host.name} has a route to {destination} on {route.interface}", wide=wide
        )
        if route.router:
            yield NeededSubnet(IPv4Network(route.router), f"{route.router} is a router of {host.name}")


def _list_connected_peers(host: HostFacts, outside: _ExternalAddresses) -> Iterator[NeededSubnet]:
    """Yield a /32 subnet for each address outside its own containers with which the host has a connection."""
    for peer in host.peers.connected:
        if outside.has(peer):
            yield NeededSubnet(IPv4Network(peer), f"{host.name} has a connection with {peer}")
