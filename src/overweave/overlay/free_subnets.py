"""Choose free subnets, which cover nothing that any host knows. Pure.

Whoever has one network in a private range often has more there that no host knows. So the choice is the
highest free subnet, as far as possible from all known ones. The same facts always give the same subnet.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network

from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.known import PRIVATE, SHARED, NeededSubnet, once, subnets_of

from .interface.lookup import backend_of

ENGINES_POOL = IPv4Network("10.0.0.0/8")
"""A swarm takes a /24 from here for each of its networks, unless it has another pool."""
FIRST_OF_POOL = IPv4Network("10.0.0.0/16")
FOR_TUNNELS = (ENGINES_POOL, IPv4Network("172.16.0.0/16"))
"""Engines use the other private ranges for their local networks."""
BRIDGE_PREFIXES = (22, 24)
"""The best length first: a Linux bridge has 1023 ports, and a /22 has an address for each."""
POOL_PREFIXES = (12, 14, 16, 20)
DISTANCES = (8, 16, 32)
"""What to avoid around a known subnet, best first: its whole /8, its /16, or only the subnet itself."""


class Spans:
    """Networks, merged into ranges of addresses that are fast to search."""

    def __init__(self, networks: Iterable[IPv4Network], widened: Iterable[IPv4Network] = (), width: int = 32):
        """``widened``: networks that count with all of the prefix of length ``width`` around them."""
        self._first: list[int] = []
        self._last: list[int] = []
        ranges = {_range(network) for network in networks} | {_range(network, width) for network in widened}
        for first, last in sorted(ranges):
            if self._last and first <= self._last[-1] + 1:
                self._last[-1] = max(self._last[-1], last)
            else:
                self._first.append(first)
                self._last.append(last)

    def start_of_overlap(self, first: int, last: int) -> int | None:
        """The first address of the last span that overlaps this range; None if none does."""
        at = bisect_right(self._first, last) - 1
        return self._first[at] if at >= 0 and self._last[at] >= first else None

    def overlap(self, subnet: IPv4Network) -> bool:
        return self.start_of_overlap(*_range(subnet)) is not None

    def highest_free(self, block: IPv4Network, length: int) -> IPv4Network | None:
        """The highest subnet of a block with this prefix length that overlaps no span."""
        if length < block.prefixlen:
            return None
        size = 1 << (32 - length)
        at = int(block.broadcast_address) + 1 - size
        while at >= int(block.network_address):
            start = self.start_of_overlap(at, at + size - 1)
            if start is None:
                return IPv4Network((at, length))
            at = (start // size - 1) * size
        return None


def _range(subnet: IPv4Network, width: int = 32) -> tuple[int, int]:
    """First and last address of a subnet, or of the prefix of length ``width`` around it."""
    size = 1 << (32 - min(subnet.prefixlen, width))
    first = int(subnet.network_address) & -size
    return first, first + size - 1


def known(facts: FleetFacts) -> tuple[NeededSubnet, ...]:
    """The subnets outside their containers that hosts need, each once. The `common` ones come first."""
    return once(one for host in facts.hosts.values() for one in host.known)


def common(facts: FleetFacts) -> tuple[NeededSubnet, ...]:
    """The networks that every host needs."""
    return once(one for host in facts.hosts.values() for one in host.known if one.common)


def swarm_pool(facts: FleetFacts, overlays: Sequence[IPv4Network] = ()) -> str:
    """The pool from which a new swarm takes subnets for its networks: the inventory's, else a free range. ""
    if the engines' own pool is free, or if nothing is. ``overlays``: subnets that the swarm's networks will
    have besides."""
    if facts.fleet.swarm.pool:
        return str(facts.fleet.swarm.pool)
    return str(free_swarm_pool(facts, overlays) or "") if engines_pool_is_taken(facts, overlays) else ""


def engines_pool_is_taken(facts: FleetFacts, overlays: Sequence[IPv4Network] = ()) -> bool:
    """Whether a swarm with the engines' own pool might cover what a host knows."""
    bridges = (subnet for host in facts.hosts.values() for subnet in subnets_of(host, "bridge"))
    spans = Spans([*(one.subnet for one in known(facts) if not one.wide), *bridges, *_tunnel(facts)])
    # A swarm gives no subnet twice, but an overlay that is created later would find its subnet taken.
    return spans.overlap(ENGINES_POOL) or Spans(overlays).overlap(FIRST_OF_POOL)


def free_swarm_pool(facts: FleetFacts, overlays: Sequence[IPv4Network] = ()) -> IPv4Network | None:
    """A pool for a swarm's networks; None if nothing is free."""
    return _choose(facts, (ENGINES_POOL,), POOL_PREFIXES, distances=DISTANCES[1:], also=overlays)


def free_bridge_subnet(facts: FleetFacts, also: Iterable[IPv4Network] = ()) -> IPv4Network | None:
    """A subnet for a bridge on any of the hosts; None if nothing is free. ``also``: subnets to avoid."""
    reserved = backend_of(facts.fleet).reserved_subnets(facts)
    return _choose(facts, PRIVATE, BRIDGE_PREFIXES, also=[*also, *reserved])


def free_tunnel_subnet(facts: FleetFacts, length: int) -> IPv4Network | None:
    """A subnet for the hosts' addresses in their tunnel; None if nothing is free."""
    running = {pool for host in facts.hosts.values() for pool in host.member.pools}
    pools = [IPv4Network(pool) for pool in running if ":" not in pool]
    pools += [facts.fleet.swarm.pool] if facts.fleet.swarm.pool else []
    return _choose(facts, FOR_TUNNELS, (length,), distances=DISTANCES[1:], also=pools)


def free_overlay_subnet(
    facts: FleetFacts, length: int, also: Iterable[IPv4Network] = ()
) -> IPv4Network | None:
    """A subnet with this prefix length; None if nothing is free. ``also``: subnets to avoid."""
    return _choose(facts, (ENGINES_POOL,), (length,), distances=DISTANCES[1:], also=also)


def _choose(
    facts: FleetFacts,
    blocks: Sequence[IPv4Network],
    lengths: Sequence[int],
    *,
    distances: Sequence[int] = DISTANCES,
    also: Iterable[IPv4Network] = (),
) -> IPv4Network | None:
    """The highest free subnet of these blocks, else of `SHARED`. Routes to whole private ranges are avoided
    if that leaves any subnet."""
    needed = known(facts)
    widened = [one.subnet for one in needed if not one.wide]
    used = [*also, *_subnets_of_networks(facts)]
    for wide_routes in ([one.subnet for one in needed if one.wide], []):
        for ranges, widths in ((blocks, distances), (SHARED, (SHARED[0].prefixlen,))):
            for width in widths:
                spans = Spans([*used, *wide_routes], widened, width)
                for length in lengths:
                    for block in ranges:
                        if free := spans.highest_free(block, length):
                            return free
    return None


def _subnets_of_networks(facts: FleetFacts) -> list[IPv4Network]:
    """The subnets of Docker's networks, of the inventory's, and of the tunnel."""
    in_inventory = [pool.subnet for network in facts.fleet.networks or () for pool in network.subnets]
    subnets = [subnet for host in facts.hosts.values() for subnet in subnets_of(host)]
    return [facts.fleet.network.subnet, *_tunnel(facts), *in_inventory, *subnets]


def _tunnel(facts: FleetFacts) -> list[IPv4Network]:
    tunnel = facts.fleet.tunnel
    return [tunnel.subnet] if tunnel and tunnel.subnet else []
