"""The addresses that a swarm's managers have assigned on its networks, also on nodes outside the fleet."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.protocols import EngineReader
from overweave.remote.facts.parsing import objects, reading_answer, text

from .contents import OVER, addresses_of


@frozen
class Assigned:
    """``addresses`` are those of services, their tasks, and plain containers. Each of the ``nodes`` on which
    these run has one more for its load balancer, which no manager shows."""

    addresses: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()


def assigned(engine: EngineReader) -> Mapping[str, Assigned]:
    """By the network's id. Empty if the manager does not answer."""
    addresses: dict[str, set[str]] = defaultdict(set)
    nodes: dict[str, set[str]] = defaultdict(set)
    try:
        services = engine.services()
        tasks = [*engine.joined(), *(engine.tasks() if services else ())]
        with reading_answer("the addresses of services make no sense", "`docker service ls`"):
            for service in services:
                for virtual in objects((service.get("Endpoint") or {}).get("VirtualIPs")):
                    addresses[text(virtual.get("NetworkID"))].add(
                        text(virtual.get("Addr") or "").partition("/")[0]
                    )
            for task in (task for task in tasks if (task.get("Status") or {}).get("State") not in OVER):
                for network, address in addresses_of(task).items():
                    addresses[network].add(address)
                    nodes[network].add(text(task.get("NodeID") or ""))
    except EngineError:
        return {}
    return {n: Assigned(frozenset(addresses[n] - {""}), frozenset(nodes[n] - {""})) for n in addresses}
