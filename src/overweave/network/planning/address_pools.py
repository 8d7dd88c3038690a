"""Says which addresses of a network can be pinned: those that Docker's own allocator reaches last. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterator
from ipaddress import IPv4Address, IPv4Network, IPv6Network
from itertools import chain

from overweave.agent.model.addresses import HostNetwork

MIN_UNPINNED = 4
"""A bridge's first addresses stay Docker's: for the gateway, the anchor, probes and one-off containers."""


def iter_free_addresses(network: HostNetwork, taken: Container[str]) -> Iterator[str]:
    """Yield the addresses for pins on a host that are not taken, from the top."""
    for number in chain.from_iterable(_list_pools(network)):
        if (address := str(IPv4Address(number))) not in taken and address not in network["reserved"]:
            yield address


def is_in_pool(network: HostNetwork, address: str) -> bool:
    return any(int(IPv4Address(address)) in pool for pool in _list_pools(network))


def _list_pools(network: HostNetwork) -> list[range]:
    subnet, dynamic = IPv4Network(network["subnet"]), IPv4Network(network["dynamic"])
    first, last = int(dynamic.network_address), int(dynamic.broadcast_address)
    if not network["is_overlay"]:
        # A bridge gives the first free address. Outside its range lie other hosts' blocks.
        return [range(last - 1, first + max(MIN_UNPINNED, dynamic.num_addresses // 8), -1)]
    if dynamic == subnet:
        return [range(last - 1, first + dynamic.num_addresses // 2 - 1, -1)]
    return [
        range(int(subnet.broadcast_address) - 1, last, -1),
        range(first - 1, int(subnet.network_address), -1),
    ]


def derive_address6(network: HostNetwork, address: str) -> str:
    """Return the IPv6 address that goes with a pin, as far below the top of its range; "" for none."""
    if network["is_overlay"] or not network["dynamic6"]:
        return ""
    distance = int(IPv4Network(network["dynamic"]).broadcast_address) - int(IPv4Address(address))
    return str(IPv6Network(network["dynamic6"]).broadcast_address - distance)


def can_choose(network: HostNetwork, address: str) -> bool:
    """Return whether Docker on a host may give an address to any container."""
    return IPv4Address(address) in IPv4Network(network["dynamic"])
