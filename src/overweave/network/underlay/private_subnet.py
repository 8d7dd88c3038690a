"""Finds private addresses at which hosts may reach each other in place of their public ones. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_address

from overweave.core.ip import is_private_address
from overweave.fleet.interface.advertise import Advertise
from overweave.remote.facts.net.interfaces import Interface, Interfaces

REASON_PRIVATE_SUBNET = "in a private subnet of all hosts"
Subnet = IPv4Network | IPv6Network
DATA_CENTRE_SUBNET = IPv4Network("192.168.128.0/17")
"""Akamai (Linode) puts the "private" addresses of all customers of a data centre into this one subnet."""


def is_public_address(address: str, interfaces: Interfaces) -> bool:
    """Return whether strangers may be on the path to an address of the host with these interfaces."""
    subnets = (a.network for i in interfaces.all for a in i.addresses if str(a.ip) == address)
    return not is_private_address(address) or DATA_CENTRE_SUBNET in subnets


def find_shared_private_addresses(
    hosts: Mapping[str, Interfaces], fixed: Mapping[str, str], family: str, failed: Container[str]
) -> dict[str, Advertise]:
    """Return an address for each host that has no ``fixed`` one, from the smallest private subnet that all
    hosts are in; nothing if there is none. ``family`` is any address of the wanted family.

    An address that has ``failed`` a test does not count, nor one that several hosts have. A subnet with
    strangers counts only if a host is ``fixed`` in it.
    """
    if not all(map(is_private_address, fixed.values())):
        return {}
    offers = {name: list(_list_private_addresses(interfaces, family)) for name, interfaces in hosts.items()}
    owners = Counter(address for own in offers.values() for address in {offer.address for _, offer in own})
    by_subnet: dict[Subnet, dict[str, Advertise]] = {}
    for name, own in offers.items():
        for subnet, offer in own if name not in fixed else ():
            is_safe = bool(fixed) or not is_public_address(offer.address, hosts[name])
            if is_safe and owners[offer.address] == 1 and offer.address not in failed:
                by_subnet.setdefault(subnet, {}).setdefault(name, offer)
    shared = (
        subnet
        for subnet, found in by_subnet.items()
        if len(found) + len(fixed) == len(hosts) and all(ip_address(a) in subnet for a in fixed.values())
    )
    smallest = min(shared, key=lambda subnet: (subnet.num_addresses, str(subnet)), default=None)
    return by_subnet[smallest] if smallest else {}


def _list_private_addresses(interfaces: Interfaces, family: str) -> Iterator[tuple[Subnet, Advertise]]:
    """Yield each private address of a host, once with each private subnet that it is in."""
    for subnet, address, interface in list_own_subnets(interfaces, family):
        if is_private_address(address) and is_private_address(str(subnet.network_address)):
            yield subnet, Advertise(interface.name, address, interface.mtu, address, REASON_PRIVATE_SUBNET)


def list_own_subnets(interfaces: Interfaces, family: str) -> Iterator[tuple[Subnet, str, Interface]]:
    """Yield each subnet that a host is in, with its address and interface there. Some clouds give a host a
    /32, and its subnet only as a route."""
    for interface in interfaces.all:
        routes = [r.destination for r in interfaces.routes if r.interface == interface.name]
        for own in () if interface.is_dockers else interface.list_family_addresses(family):
            for subnet in (own.network, *(to for to in routes if own.ip in to)):
                yield subnet, str(own.ip), interface
