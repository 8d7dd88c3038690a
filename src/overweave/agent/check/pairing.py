"""Chooses the pairs of containers that a host probes. Their number grows only with that of the containers."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.records import Endpoint

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    Pair = tuple[Endpoint, Endpoint]

MAX_FULL_MESH_PAIRS = 200
"""A host with at most so many pairs probes them all."""
MAX_ROTATING_HOST_PAIRS = 8
NEIGHBOUR_LIMIT_FILE, DEFAULT_NEIGHBOUR_LIMIT = "/proc/sys/net/ipv4/neigh/default/gc_thresh3", 1024


def compute_pair_budget() -> int:
    """Return how many container pairs a host may probe, given the size of its neighbour (ARP) table.

    Each pair takes a neighbour entry at both ends, which the kernel can't evict for half a minute. All
    namespaces of a host share that table, and when it is full, the users' packets are lost, too. Other hosts
    probe as many pairs, so this budget fills half of the table.
    """
    with contextlib.suppress(OSError, ValueError), open(NEIGHBOUR_LIMIT_FILE, "rb") as file:
        return int(file.read()) // 4
    return DEFAULT_NEIGHBOUR_LIMIT // 4


def build_covering_pairs(sources: Sequence[Endpoint], targets: Sequence[Endpoint]) -> list[Pair]:
    """Return the fewest (source, target) pairs that include every source and every target.

    A probe and its reply use the forwarding (FDB) entries of both containers, so these pairs test all
    entries that two hosts have for each other.
    """
    count = max(len(sources), len(targets)) if sources and targets else 0
    return [(sources[i % len(sources)], targets[i % len(targets)]) for i in range(count)]


def choose_peer_pairs(
    local_listing: Listing, others: Mapping[str, Listing], rotating_host: str = "", budget: int = 0
) -> list[Pair]:
    """Choose the pairs of containers between which this host probes reachability.

    On each network, local containers are paired with those of the first host of ``others`` that has any.
    Pairs within this host and with further hosts are added up to ``budget`` pairs (by default
    `compute_pair_budget`). ``rotating_host`` is an extra host that differs each time, so it gets only a few
    pairs.
    """
    budget = budget or compute_pair_budget()
    remote = [
        _group_by_network(listing.endpoints) for host, listing in others.items() if host != rotating_host
    ]
    rotating_endpoints = _group_by_network(others.get(rotating_host, Listing()).endpoints)
    rotating_pairs: list[Pair] = []
    pairs_by_distance: list[tuple[int, list[Pair]]] = []
    full_meshes: list[tuple[list[Endpoint], list[Endpoint]]] = []
    for network, sources in _group_by_network(local_listing.endpoints).items():
        remote_targets = [host[network] for host in remote if network in host]
        rotating_pairs += build_covering_pairs(sources, rotating_endpoints.get(network, ()))[
            :MAX_ROTATING_HOST_PAIRS
        ]
        pairs_by_distance += enumerate(
            (
                build_covering_pairs(sources, host_targets)
                for host_targets in (*remote_targets[:1], _rotate_by_one(sources), *remote_targets[1:])
            ),
            1,
        )
        full_meshes.append(
            (sources, [target for targets in (sources, *remote_targets) for target in targets])
        )
    if sum(len(sources) * (len(targets) - 1) for sources, targets in full_meshes) <= min(
        MAX_FULL_MESH_PAIRS, budget
    ):
        return [
            (source, target) for sources, targets in full_meshes for source in sources for target in targets
        ] + rotating_pairs
    pairs: list[Pair] = []
    for distance, host_pairs in sorted(pairs_by_distance, key=lambda entry: entry[0]):
        # The hosts that are nearer to a crowded host probe as many pairs there.
        if distance == 1 or max(len(pairs) + len(host_pairs), distance * len(host_pairs)) <= budget:
            pairs += host_pairs
    return pairs + rotating_pairs


def choose_name_pairs(local_listing: Listing, others: Iterable[Listing]) -> list[Pair]:
    """Choose (source, target) pairs of containers in which the source looks up the target's DNS name.

    On each network, every local container looks up a container of each remote host, and every remote
    container is looked up. If there are no remote names, the local containers look up each other.
    """
    local, *remote = (
        _group_by_network(e for e in listing.endpoints if e.name) for listing in (local_listing, *others)
    )
    pairs: list[Pair] = []
    for network, sources in _group_by_network(local_listing.endpoints).items():
        remote_pairs = [
            pair for host in remote for pair in build_covering_pairs(sources, host.get(network, ()))
        ]
        pairs += remote_pairs or build_covering_pairs(sources, _rotate_by_one(local.get(network, [])))
    return pairs


def _group_by_network(endpoints: Iterable[Endpoint]) -> dict[str, list[Endpoint]]:
    found: dict[str, list[Endpoint]] = {}
    for endpoint in endpoints:
        found.setdefault(endpoint.network_id, []).append(endpoint)
    return found


def _rotate_by_one(endpoints: list[Endpoint]) -> list[Endpoint]:
    return endpoints[1:] + endpoints[:1]
