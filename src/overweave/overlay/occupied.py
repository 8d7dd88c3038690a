"""Who uses an overlay that a plan would remove. The task refuses before it removes anything. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from overweave.backends.swarm import nodes as swarm_nodes
from overweave.core.errors import EngineError, Refused
from overweave.core.model import PROBE_LABEL, SPEC_LABEL, Fleet
from overweave.core.protocols import EngineReader
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import Container, Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import NONE_HERE
from overweave.remote.facts.parsing import reading_answer, text
from overweave.remote.facts.swarm.contents import Contents
from overweave.remote.facts.swarm.nodes import READY, Node
from overweave.remote.steps import Plan, RemoveNetwork, some

TASK = "com.docker.swarm.task.id"
"""Label of the containers of services."""
OURS = ("overweave-anchor-", "overweave-probe-")


def in_use(facts: FleetFacts, plan: Plan) -> list[Refused]:
    """As `refusals`, if the plan removes the network, or what it needs. An engine would refuse the first too,
    but only after the anchors are gone."""
    network = facts.fleet.network.name
    removes = any(isinstance(step, RemoveNetwork) and step.name == network for step in plan.steps)
    return refusals(facts) if removes or _hidden(facts) else []


def _hidden(facts: FleetFacts) -> bool:
    """Whether engines don't show the network because their store does not answer."""
    silent = facts.store is None or not facts.store.leader
    units = (host.unit for host in facts.hosts.values())
    return (
        silent
        and not facts.fleet.in_swarm
        and any(isinstance(unit, Unit) and unit.uses_store for unit in units)
    )


def refusals(facts: FleetFacts) -> list[Refused]:
    """A refusal for each host, service and node that uses the network."""
    network = facts.fleet.network.name
    on_hosts = []
    for name in facts.fleet.names:
        engine = facts.hosts[name].engine
        if isinstance(engine, Engine) and (users := users_on(engine, network)):
            first = users[0].name
            leave = f"docker network disconnect {network} {first}"
            if not engine.network(network):
                # Its engine can't free what a running container has there.
                leave = f"docker stop {first}; docker network disconnect -f {network} {first}"
            on_hosts.append(
                Refused(
                    f"containers are on the overlay here: {some(map(_with_state, users))}",
                    host=name,
                    hint=f"take them off it with `{leave}` there, or remove them",
                )
            )
    return [*on_hosts, *by_swarm(facts, network)]


def by_swarm(facts: FleetFacts, network: str) -> list[Refused]:
    """For a swarm's network: a refusal for the services on it, and for each node that was not named."""
    contents = facts.swarm.contents if facts.swarm else None
    if not facts.fleet.in_swarm or contents is None:
        return []
    ids = _ids(facts, network)
    return [*_services(network, ids, contents), *_nodes(facts, network, ids, contents)]


def unreached(facts: FleetFacts, plan: Plan, ask: Callable[[str], EngineReader]) -> list[Refused]:
    """As `in_use`, for containers that only the cluster store knows: an engine that died did not remove its
    records. ``ask`` gives the engine of a host."""
    name = facts.fleet.network.name
    removed_by = next((s.host for s in plan.steps if isinstance(s, RemoveNetwork) and s.name == name), "")
    if not removed_by or facts.fleet.in_swarm:
        return []
    try:
        network = ask(removed_by).network(name)
        with reading_answer(
            f"what the engine says of network {name} makes no sense", "`docker network inspect`"
        ):
            containers = network["Containers"].items()
            elsewhere = {text(one["Name"]) for key, one in containers if key.startswith(NONE_HERE)}
    except EngineError:
        return []
    here = {
        c.name
        for host in facts.hosts.values()
        if isinstance(host.engine, Engine)
        for c in host.engine.containers
    }
    left = sorted(container for container in elsewhere - here if not container.startswith(OURS))
    if not left:
        return []
    return [
        Refused(
            f"containers on the overlay are on none of these hosts: {some(left)}",
            hint="name all hosts of the overlay; `fab remove-host NAME --dead` takes out one that is gone "
            "for good, `fab repair` removes what a crash has left",
        )
    ]


def users_on(engine: Engine, network: str) -> tuple[Container, ...]:
    """Users' containers on a network, also stopped ones, which could not start again. Containers of services
    don't count, because the swarm replaces them."""
    ours = {PROBE_LABEL, SPEC_LABEL, TASK}
    users = (c for c in engine.containers if network in c.networks and not ours & c.labels.keys())
    return tuple(sorted(users, key=lambda container: container.name))


def _with_state(container: Container) -> str:
    return container.name if container.running or container.paused else f"{container.name} (stopped)"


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
