"""Counts the addresses that containers have on the networks that span the fleet. Pure."""

from __future__ import annotations

from overweave.agent.model.records import RESERVED_ADDRESSES
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.ip import parse_ipv4_subnets
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts


@frozen
class AddressUse:
    """How many IP addresses of a network's pool containers use. ``host`` is the owner of a per-host subnet,
    or "" for a pool that all hosts share."""

    network: str
    host: str
    used: int
    size: int

    def __str__(self) -> str:
        where = f" in the slice of {self.host}" if self.host else ""
        return f"containers have {self.used} of {self.size} addresses of {self.network}{where}"


def count_address_use(facts: FleetFacts) -> list[AddressUse]:
    """Return how many IP addresses are in use in each pool of the multi-host networks, the fullest pool
    first."""
    addresses = group_by_key(
        (attachment.network, attachment.address)
        for engine in facts.engines.values()
        for attachment in engine.attachments
        if attachment.address
    )
    pools = {
        network.id: _count_pool_use(network, host, addresses.get(network.id, []))
        for host, engine in facts.engines.items()
        for network in engine.networks
        if network.spans_hosts and not network.is_ingress
    }
    return sorted((pool for pool in pools.values() if pool.size > 0), key=lambda pool: -pool.used / pool.size)


def _count_pool_use(network: NetworkFact, host: str, addresses: list[str]) -> AddressUse:
    """Count the addresses that Docker assigns from. Fixed ones outside its range take nothing from it."""
    ranges = parse_ipv4_subnets([pool.range or pool.subnet for pool in network.pools] or network.subnets)
    return AddressUse(
        network.name,
        host if network.scope == "local" else "",
        sum(any(address.subnet_of(part) for part in ranges) for address in parse_ipv4_subnets(addresses)),
        sum(part.num_addresses - RESERVED_ADDRESSES for part in ranges),
    )
