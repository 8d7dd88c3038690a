"""What keeps a network of a swarm in use: services, and nodes that were not named. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.errors import Refused
from overweave.core.model import Fleet
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.contents import Contents
from overweave.remote.facts.swarm.nodes import READY, Node
from overweave.remote.steps import some

from . import nodes as swarm_nodes


def by_swarm(facts: FleetFacts, network: str) -> list[Refused]:
    """For a swarm's network: a refusal for the services on it, and for each node that was not named."""
    contents = facts.swarm.contents if facts.swarm else None
    if contents is None:
        return []
    ids = _ids(facts, network)
    return [*_services(network, ids, contents), *_nodes(facts, network, ids, contents)]


def _ids(facts: FleetFacts, network: str) -> frozenset[str]:
    """The name and the ids by which the records of a swarm may know a network."""
    engines = (host.engine for host in facts.hosts.values())
    known = (engine.network(network) for engine in engines if isinstance(engine, Engine))
    return frozenset({network, *(network_fact.id for network_fact in known if network_fact)})


def _services(network: str, ids: frozenset[str], contents: Contents) -> Iterator[Refused]:
    """A service keeps the network in use even while none of its tasks runs."""
    names = [service.name for service in contents.services if ids & service.networks]
    if names:
        yield Refused(
            f"services are on the overlay {network}: {some(names)}",
            hint=f"on a manager, `docker service rm {names[0]}`, or take it off the overlay: "
            f"`docker service update --network-rm {network} {names[0]}`",
        )


def _nodes(facts: FleetFacts, network: str, ids: frozenset[str], contents: Contents) -> Iterator[Refused]:
    """The managers remember the containers of a node that is down, and keep their network."""
    holding = {joined.node for joined in contents.joined if joined.network in ids}
    nodes = facts.swarm.nodes if facts.swarm else {}
    for id_, name in swarm_nodes.hosts_by_node(facts).items():
        if id_ in holding and id_ in nodes and nodes[id_].state != READY:
            yield Refused(
                f"the swarm keeps the overlay for this host, whose node is {nodes[id_].state}",
                host=name,
                hint="`fab doctor` shows why the managers don't reach it",
            )
    for node in swarm_nodes.foreign_nodes(facts):
        if node.id not in holding:
            continue
        if node.state == READY:
            yield Refused(
                f"containers of {node.name} ({node.address}) are on the overlay {network}, and that host "
                "was not named",
                hint="name all hosts of the overlay, or remove those containers there",
            )
        else:
            yield dead(facts.fleet, node)


def dead(fleet: Fleet, node: Node) -> Refused:
    """The refusal because of a node that does not answer."""
    return Refused(
        f"the swarm keeps the overlay for {node.name} ({node.address}), whose node is {node.state}",
        hint=f"if it is gone for good, run `fab remove-host {node.name} --dead -H {','.join(fleet.names)}`; "
        "otherwise start it, and name it too",
    )
