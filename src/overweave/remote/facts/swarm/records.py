"""Describes a swarm's overlays in the same form as the records of a cluster store."""

from __future__ import annotations

import contextlib
from ipaddress import IPv4Network

from overweave.core.model import VNIS_OPTION
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store.records import EndpointRecord, NetworkRecord, Records, SubnetRecord

INGRESS = "ingress"


def records(facts: FleetFacts, endpoints: tuple[EndpointRecord, ...] = ()) -> Records | None:
    """Convert a swarm's ready nodes and its overlays to `Records`, the structure that describes a cluster
    store's contents. Return None if ``facts``, the state gathered from the hosts, shows no swarm leader.

    ``endpoints`` are included unchanged. Pass only endpoints without a container, such as load balancers:
    each engine lists its containers' endpoints itself.
    """
    if facts.swarm is None or not facts.swarm.leader:
        return None
    networks = {
        network.id: _to_network_record(network)
        for host in facts.hosts.values()
        for network in host.networks
        if is_user_overlay(network)
    }
    nodes = frozenset(f"{node.address}:" for node in facts.swarm.nodes.values() if node.ready)
    return Records(nodes, networks, endpoints, (), {})


def is_user_overlay(network: NetworkFact) -> bool:
    """Return whether a network is a swarm overlay other than the ingress network."""
    # The ingress network has endpoints of its own, which belong to no container.
    return network.driver == "overlay" and network.scope == "swarm" and not network.is_ingress


def _to_network_record(network: NetworkFact) -> NetworkRecord:
    """Reduce a swarm overlay to its ID, its name, and its IPv4 subnets with their VNIs."""
    vnis = network.options.get(VNIS_OPTION, "").split(",")
    subnets = []
    # IPv6 subnets have no VNI (libnetwork's overlay driver).
    for subnet, vni in zip((s for s in network.subnets if ":" not in s), vnis, strict=False):
        with contextlib.suppress(ValueError):
            subnets.append(SubnetRecord(IPv4Network(subnet, strict=False), "", int(vni)))
    return NetworkRecord(network.id, network.name, tuple(subnets))
