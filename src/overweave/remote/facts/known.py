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


PRIVATE = tuple(IPv4Network(block) for block in ("172.16.0.0/12", "192.168.0.0/16", "10.0.0.0/8"))
SHARED = (IPv4Network("100.64.0.0/10"), IPv4Network("198.18.0.0/15"))
"""Carriers and some VPNs assign the first one, and tests of network devices use the second."""


@frozen
class NeededSubnet:
    """A subnet that a host needs. ``why`` says who needs it. ``common``: all hosts need it, such as the
    network that ssh comes from, or the one of the other hosts. ``wide``: it is a route to a whole private
    range, in which a company may have a few hosts or none."""

    subnet: IPv4Network
    why: str
    common: bool = False
    wide: bool = False


def of_host(host: HostFacts) -> tuple[NeededSubnet, ...]:
    outside = _Outside(host)
    return once([*_people(host, outside), *_networks(host, outside), *_connections(host, outside)])


def once(needs: Iterable[NeededSubnet]) -> tuple[NeededSubnet, ...]:
    """Each subnet once, with its best reason: a common one comes first."""
    first: dict[IPv4Network, NeededSubnet] = {}
    for need in sorted(needs, key=lambda need: not need.common):
        first.setdefault(need.subnet, need)
    return tuple(first.values())


def subnets_of(host: HostFacts, driver: str = "") -> tuple[IPv4Network, ...]:
    """The subnets of a host's Docker networks, or only of those with one driver."""
    return tuple(
        IPv4Network(subnet, strict=False)
        for network in host.networks
        if driver in ("", network.driver)
        for subnet in network.subnets
        if ":" not in subnet
    )


class _Outside:
    """Says which addresses are not behind the bridges of a host's own containers."""

    def __init__(self, host: HostFacts) -> None:
        dockers = set(subnets_of(host, "bridge"))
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
        number = int(address)
        for bits, first, inside in self._routes:
            if number >> bits == first >> bits:
                return not inside
        return True


def _people(host: HostFacts, outside: _Outside) -> Iterator[NeededSubnet]:
    came_from = host.peers.came_from
    if came_from and not came_from.is_loopback and outside.has(came_from):
        yield NeededSubnet(
            IPv4Network(came_from), f"your ssh connection to {host.name} comes from {came_from}", True
        )
    for resolver in host.peers.resolvers:
        if not resolver.is_loopback and outside.has(resolver):
            yield NeededSubnet(IPv4Network(resolver), f"{host.name} asks {resolver} for names")


def _networks(host: HostFacts, outside: _Outside) -> Iterator[NeededSubnet]:
    main = {host.reached_at, host.advertised}
    for interface in host.interfaces.all:
        if interface.name not in outside.bridges:
            for address in interface.addresses:
                network, common = address.network, str(address.ip) in main
                yield NeededSubnet(network, f"{interface.name} of {host.name} is in {network}", common)
    for route in (*host.interfaces.routes, *host.policy_routes):
        if route.interface in outside.bridges or not route.destination.prefixlen:
            continue
        to = route.destination
        wide = any(to.supernet_of(block) for block in (*PRIVATE, *SHARED))
        yield NeededSubnet(to, f"{host.name} has a route to {to} on {route.interface}", wide=wide)
        if route.router:
            yield NeededSubnet(IPv4Network(route.router), f"{route.router} is a router of {host.name}")


def _connections(host: HostFacts, outside: _Outside) -> Iterator[NeededSubnet]:
    for peer in host.peers.connected:
        if outside.has(peer):
            yield NeededSubnet(IPv4Network(peer), f"{host.name} has a connection with {peer}")
