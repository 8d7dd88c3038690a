"""Chooses the pairs of containers that a host probes. Their number grows only with that of the containers."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from .records import Endpoint, Listing

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    Pair = tuple[Endpoint, Endpoint]

ALL_PAIRS = 200
"""A host with at most so many pairs probes them all."""
BRIEFLY = 8
TABLE_SIZE, DEFAULT_TABLE_SIZE = "/proc/sys/net/ipv4/neigh/default/gc_thresh3", 1024


def pair_budget() -> int:
    """How many pairs a host may probe. Each takes an entry of the neighbour table at both ends, which the
    kernel can't evict for half a minute. All namespaces of a host share that table, and when it is full, the
    users' packets are lost, too. Other hosts probe as many pairs, so this fills half of it."""
    with contextlib.suppress(OSError, ValueError), open(TABLE_SIZE, "rb") as file:
        return int(file.read()) // 4
    return DEFAULT_TABLE_SIZE // 4


def pair_up(sources: Sequence[Endpoint], targets: Sequence[Endpoint]) -> list[Pair]:
    """The fewest pairs in which each source and each target occurs. An answer needs the FDB entries of both
    ends, so these pairs use all entries that two hosts have for each other."""
    count = max(len(sources), len(targets)) if sources and targets else 0
    return [(sources[i % len(sources)], targets[i % len(targets)]) for i in range(count)]


def peer_pairs(own: Listing, others: Mapping[str, Listing], briefly: str = "", budget: int = 0) -> list[Pair]:
    """On each network, the pairs with the next host. As far as the `pair_budget` goes, also those on this
    host, and those with further hosts. The host ``briefly`` gets only a few: it is another one each time."""
    budget = budget or pair_budget()
    remote = [_by_network(listing.endpoints) for host, listing in others.items() if host != briefly]
    passing = _by_network(others.get(briefly, Listing()).endpoints)
    few: list[Pair] = []
    lanes: list[tuple[int, list[Pair]]] = []
    everyone: list[tuple[list[Endpoint], list[Endpoint]]] = []
    for network, sources in _by_network(own.endpoints).items():
        far = [host[network] for host in remote if network in host]
        few += pair_up(sources, passing.get(network, ()))[:BRIEFLY]
        lanes += enumerate((pair_up(sources, to) for to in (*far[:1], _rotated(sources), *far[1:])), 1)
        everyone.append((sources, [target for targets in (sources, *far) for target in targets]))
    if sum(len(sources) * (len(targets) - 1) for sources, targets in everyone) <= min(ALL_PAIRS, budget):
        return [
            (source, target) for sources, targets in everyone for source in sources for target in targets
        ] + few
    pairs: list[Pair] = []
    for distance, lane in sorted(lanes, key=lambda one: one[0]):
        # The hosts that are nearer to a crowded host probe as many pairs there.
        if distance == 1 or max(len(pairs) + len(lane), distance * len(lane)) <= budget:
            pairs += lane
    return pairs + few


def name_pairs(own: Listing, others: Iterable[Listing]) -> list[Pair]:
    """Each container resolves a name of each other host, and each name is resolved."""
    local, *remote = (_by_network(e for e in listing.endpoints if e.name) for listing in (own, *others))
    pairs: list[Pair] = []
    for network, sources in _by_network(own.endpoints).items():
        far = [pair for host in remote for pair in pair_up(sources, host.get(network, ()))]
        pairs += far or pair_up(sources, _rotated(local.get(network, [])))
    return pairs


def _by_network(endpoints: Iterable[Endpoint]) -> dict[str, list[Endpoint]]:
    found: dict[str, list[Endpoint]] = {}
    for endpoint in endpoints:
        found.setdefault(endpoint.network_id, []).append(endpoint)
    return found


def _rotated(endpoints: list[Endpoint]) -> list[Endpoint]:
    return endpoints[1:] + endpoints[:1]
