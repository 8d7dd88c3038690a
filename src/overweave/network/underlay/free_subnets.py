"""Choose free subnets, which cover nothing that any host knows. Pure.

Whoever has one network in a private range often has more there that no host knows. So the choice is the
highest free subnet, as far as possible from all known ones. The same facts always give the same subnet.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network

from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.needed_subnets import (
    PRIVATE_BLOCKS,
    SHARED_BLOCKS,
    NeededSubnet,
    deduplicate_subnets,
    list_docker_subnets,
)

ENGINES_POOL = IPv4Network("10.0.0.0/8")
"""A swarm takes a /24 from here for each of its networks, unless it has another pool."""
ENGINES_POOL_START = IPv4Network("10.0.0.0/16")
TUNNEL_RANGES = (ENGINES_POOL, IPv4Network("172.16.0.0/16"))
"""The ranges for a tunnel's subnet. Engines use the other private ranges for their local networks."""
BRIDGE_PREFIXES = (22, 24)
"""The best length first: a Linux bridge has 1023 ports, and a /22 has an address for each."""
POOL_PREFIXES = (12, 14, 16, 20)
CLEARANCE_PREFIXES = (8, 16, 32)
"""What to avoid around a known subnet, best first: its whole /8, its /16, or only the subnet itself."""


class AddressSpans:
    """Networks, merged into ranges of addresses that are fast to search."""

    def __init__(self, networks: Iterable[IPv4Network], widened: Iterable[IPv4Network] = (), width: int = 32):
        """Merge the networks into sorted address ranges. Each network in ``widened`` is first enlarged to the
        prefix length ``width``."""
        self._first: list[int] = []
        self._last: list[int] = []
        ranges = {_compute_address_bounds(network) for network in networks} | {
            _compute_address_bounds(network, width) for network in widened
        }
        for first, last in sorted(ranges):
            if self._last and first <= self._last[-1] + 1:
                self._last[-1] = max(self._last[-1], last)
            else:
                self._first.append(first)
                self._last.append(last)

    def find_overlap_start(self, first: int, last: int) -> int | None:
        """Return the first address of the last span that overlaps this range, or None if none does."""
        index = bisect_right(self._first, last) - 1
        return self._first[index] if index >= 0 and self._last[index] >= first else None

    def has_overlap(self, subnet: IPv4Network) -> bool:
        """Return whether any span overlaps the subnet."""
        return self.find_overlap_start(*_compute_address_bounds(subnet)) is not None

    def find_highest_free(self, block: IPv4Network, length: int) -> IPv4Network | None:
        """Return the highest subnet of a block that has this prefix length and overlaps no span."""
        if length < block.prefixlen:
            return None
        size = 1 << (32 - length)
        candidate = int(block.broadcast_address) + 1 - size
        while candidate >= int(block.network_address):
            start = self.find_overlap_start(candidate, candidate + size - 1)
            if start is None:
                return IPv4Network((candidate, length))
            candidate = (start // size - 1) * size
        return None


def _compute_address_bounds(subnet: IPv4Network, width: int = 32) -> tuple[int, int]:
    """Return the first and last address of a subnet, or of the prefix of length ``width`` around it."""
    size = 1 << (32 - min(subnet.prefixlen, width))
    first = int(subnet.network_address) & -size
    return first, first + size - 1


def list_needed_subnets(facts: FleetFacts) -> tuple[NeededSubnet, ...]:
    """Return the subnets that any host must be able to reach, and that Docker's networks must therefore
    avoid. Those that all hosts need come first."""
    return deduplicate_subnets(needed for host in facts.hosts.values() for needed in host.known)


def list_common_subnets(facts: FleetFacts) -> tuple[NeededSubnet, ...]:
    """Return the subnets that every host must be able to reach, such as the other hosts' and the
    administrator's."""
    return deduplicate_subnets(
        needed for host in facts.hosts.values() for needed in host.known if needed.common
    )


def choose_free_swarm_pool(facts: FleetFacts, overlays: Sequence[IPv4Network] = ()) -> str:
    """Return the pool from which a new swarm takes subnets for its networks: the inventory's, else a free
    range.

    Return "" if the engines' default pool is free, or if nothing is. ``overlays`` are further subnets that
    the swarm's networks will have.
    """
    if facts.fleet.swarm.pool:
        return str(facts.fleet.swarm.pool)
    return str(find_free_swarm_pool(facts, overlays) or "") if is_default_pool_taken(facts, overlays) else ""


def is_default_pool_taken(facts: FleetFacts, overlays: Sequence[IPv4Network] = ()) -> bool:
    """Return whether Swarm's default address pool, 10.0.0.0/8, might collide with subnets that the hosts use
    or reach, or with the planned ``overlays``."""
    bridges = (subnet for host in facts.hosts.values() for subnet in list_docker_subnets(host, "bridge"))
    spans = AddressSpans(
        [
            *(needed.subnet for needed in list_needed_subnets(facts) if not needed.wide),
            *bridges,
            *_list_tunnel_subnets(facts),
        ]
    )
    # A swarm gives no subnet twice, but an overlay that is created later would find its subnet taken.
    return spans.has_overlap(ENGINES_POOL) or AddressSpans(overlays).has_overlap(ENGINES_POOL_START)


def find_free_swarm_pool(facts: FleetFacts, overlays: Sequence[IPv4Network] = ()) -> IPv4Network | None:
    """Return a pool for a swarm's networks, or None if nothing is free."""
    return _find_free_subnet(
        facts, (ENGINES_POOL,), POOL_PREFIXES, distances=CLEARANCE_PREFIXES[1:], avoid=overlays
    )


def find_free_bridge_subnet(facts: FleetFacts, avoid: Iterable[IPv4Network] = ()) -> IPv4Network | None:
    """Return a subnet that a bridge can have on any of the hosts, outside of ``avoid``, or None if nothing is
    free."""
    reserved = backend_of(facts.fleet).reserved_subnets(facts)
    return _find_free_subnet(facts, PRIVATE_BLOCKS, BRIDGE_PREFIXES, avoid=[*avoid, *reserved])


def find_free_tunnel_subnet(facts: FleetFacts, length: int) -> IPv4Network | None:
    """Return a subnet for the hosts' addresses in their tunnel, or None if nothing is free."""
    running = {pool for host in facts.hosts.values() for pool in host.member.pools}
    pools = [IPv4Network(pool) for pool in running if ":" not in pool]
    pools += [facts.fleet.swarm.pool] if facts.fleet.swarm.pool else []
    return _find_free_subnet(facts, TUNNEL_RANGES, (length,), distances=CLEARANCE_PREFIXES[1:], avoid=pools)


def find_free_overlay_subnet(
    facts: FleetFacts, length: int, avoid: Iterable[IPv4Network] = ()
) -> IPv4Network | None:
    """Return an overlay subnet with this prefix length, outside of ``avoid``, or None if nothing is free."""
    return _find_free_subnet(facts, (ENGINES_POOL,), (length,), distances=CLEARANCE_PREFIXES[1:], avoid=avoid)


def find_free_pool_subnet(
    facts: FleetFacts, pools: Iterable[IPv4Network], length: int, avoid: Iterable[IPv4Network] = ()
) -> IPv4Network | None:
    """Return a subnet with this prefix length in a swarm's address pools, outside of ``avoid``, or None if
    they have no room. It is the highest, since the swarm itself begins with the lowest."""
    spans = AddressSpans([*avoid, *_list_network_subnets(facts)])
    return next(filter(None, (spans.find_highest_free(pool, length) for pool in pools)), None)


def find_free_subnet_within(
    facts: FleetFacts, block: IPv4Network, length: int, avoid: Iterable[IPv4Network]
) -> IPv4Network | None:
    """Return a subnet with this prefix length in a block, outside of ``avoid``, or None if it has no room. A
    route to a whole private range does not count, as it did not for the bridges that were there before."""
    needed = [entry.subnet for entry in list_needed_subnets(facts) if not entry.wide]
    used = [*avoid, *_list_network_subnets(facts)]
    found = (AddressSpans(used, needed, w).find_highest_free(block, length) for w in CLEARANCE_PREFIXES[1:])
    return next(filter(None, found), None)


def _find_free_subnet(
    facts: FleetFacts,
    blocks: Sequence[IPv4Network],
    lengths: Sequence[int],
    *,
    distances: Sequence[int] = CLEARANCE_PREFIXES,
    avoid: Iterable[IPv4Network] = (),
) -> IPv4Network | None:
    """Return the highest free subnet in ``blocks``, else in `SHARED_BLOCKS`, or None if there is none.

    ``lengths`` are the acceptable prefix lengths. ``distances`` are safety margins: 16, for example,
    avoids the whole /16 around each subnet that the hosts need to reach. Both are tried in order. If a
    host has a route to an entire private range, that range is used only when nothing else is free.
    """
    needed = list_needed_subnets(facts)
    widened = [entry.subnet for entry in needed if not entry.wide]
    used = [*avoid, *_list_network_subnets(facts)]
    for wide_routes in ([entry.subnet for entry in needed if entry.wide], []):
        for ranges, widths in ((blocks, distances), (SHARED_BLOCKS, (SHARED_BLOCKS[0].prefixlen,))):
            for width in widths:
                spans = AddressSpans([*used, *wide_routes], widened, width)
                for length in lengths:
                    for block in ranges:
                        if free := spans.find_highest_free(block, length):
                            return free
    return None


def _list_network_subnets(facts: FleetFacts) -> list[IPv4Network]:
    """Return the subnets of Docker's networks, of the inventory's networks, and of the tunnel."""
    in_inventory = [pool.subnet for network in facts.fleet.networks or () for pool in network.subnets]
    subnets = [subnet for host in facts.hosts.values() for subnet in list_docker_subnets(host)]
    return [facts.fleet.network.subnet, *_list_tunnel_subnets(facts), *in_inventory, *subnets]


def _list_tunnel_subnets(facts: FleetFacts) -> list[IPv4Network]:
    tunnel = facts.fleet.tunnel
    return [tunnel.subnet] if tunnel and tunnel.subnet else []
