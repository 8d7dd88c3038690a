"""Describes a swarm's overlays in the same form as the records of a cluster store."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from dataclasses import field
from ipaddress import IPv4Network

from overweave.core.frozen import frozen
from overweave.core.model import VNIS_OPTION
from overweave.core.protocols import EngineReader, Json, unless_gone
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Engine, NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import plugs
from overweave.remote.facts.parsing import nested, objects, reading_answer, text
from overweave.remote.facts.store.records import Endpoint, Network, Records, Subnet

INGRESS = "ingress"


@frozen
class Own:
    """What an engine has on the overlays that its containers use. ``endpoints`` belong to the engine itself,
    and answer for services. ``peers`` are those that it sees in the gossip of each network, by the network's
    id."""

    endpoints: tuple[Endpoint, ...] = ()
    peers: Mapping[str, frozenset[str]] = field(default_factory=dict)


def own(engine: EngineReader, engine_facts: Engine | Absent, locator: str) -> Own:
    """``locator`` is the address that the engine advertises. Raises `EngineError`, also for an answer that
    makes no sense."""
    endpoints: list[Endpoint] = []
    peers = {}
    for network in engine_facts.networks if isinstance(engine_facts, Engine) else ():
        if not _is_user_overlay(network):
            continue
        # A worker has a network only while a container uses it.
        if (answer := unless_gone(engine.network, network.id)) is None:
            continue
        with reading_answer(
            f"the engine's answer about network {network.name} can't be read",
            f"`docker network inspect {network.name}`",
        ):
            peers[network.id] = frozenset(text(peer.get("IP")) for peer in objects(answer.get("Peers")))
            endpoints += _balancers(answer, network.id, locator)
    return Own(tuple(endpoints), peers)


def known_names(engine: EngineReader, network: str) -> frozenset[str]:
    """The endpoints on a network that the engine has heard of in the gossip, by name."""
    answer = engine.network(network, verbose=True)
    with reading_answer(
        f"the engine's answer about network {network} can't be read", f"`docker network inspect -v {network}`"
    ):
        # Plain containers are the tasks of a service without a name.
        return frozenset(text(task["Name"]) for task in objects(nested(answer, "Services", "", "Tasks")))


def _balancers(answer: Json, network: str, locator: str) -> list[Endpoint]:
    return [
        Endpoint(found.id, found.name, network, found.address.partition("/")[0], found.mac, locator)
        for found in plugs(answer)
        if found.holder.startswith("lb-")
    ]


def records(facts: FleetFacts, endpoints: tuple[Endpoint, ...] = ()) -> Records | None:
    """None if no manager lists the nodes. ``endpoints`` are only those without a container, because each
    engine lists those of its containers."""
    if facts.swarm is None or not facts.swarm.leader:
        return None
    networks = {
        network.id: _network(network)
        for host in facts.hosts.values()
        for network in host.networks
        if _is_user_overlay(network)
    }
    nodes = frozenset(f"{node.address}:" for node in facts.swarm.nodes.values() if node.ready)
    return Records(nodes, networks, endpoints, (), {})


def _is_user_overlay(network: NetworkFact) -> bool:
    # The ingress network has endpoints of its own, which belong to no container.
    return network.driver == "overlay" and network.scope == "swarm" and not network.is_ingress


def _network(network: NetworkFact) -> Network:
    vnis = network.options.get(VNIS_OPTION, "").split(",")
    subnets = []
    # IPv6 subnets have no VNI (libnetwork's overlay driver).
    for subnet, vni in zip((s for s in network.subnets if ":" not in s), vnis, strict=False):
        with contextlib.suppress(ValueError):
            subnets.append(Subnet(IPv4Network(subnet, strict=False), "", int(vni)))
    return Network(network.id, network.name, tuple(subnets))
