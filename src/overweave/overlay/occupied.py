"""Who uses an overlay that a plan would remove. The task refuses before it removes anything. Pure."""

from __future__ import annotations

from overweave.core.errors import Refused
from overweave.remote.facts.engine import MANAGED_LABELS, Container, Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RemoveNetwork, some

from .interface.lookup import backend_of


def in_use(facts: FleetFacts, plan: Plan) -> list[Refused]:
    """As `refusals`, if the plan removes the network, or what it needs. An engine would refuse the first too,
    but only after the anchors are gone."""
    network = facts.fleet.network.name
    removes = any(isinstance(step, RemoveNetwork) and step.name == network for step in plan.steps)
    return refusals(facts) if removes or backend_of(facts.fleet).hides_networks(facts) else []


def refusals(facts: FleetFacts) -> list[Refused]:
    """A refusal for each host, service and node that uses the network."""
    network = facts.fleet.network.name
    on_hosts = []
    for name in facts.fleet.names:
        engine = facts.engines.get(name)
        if engine and (users := users_on(engine, network)):
            first = "$c" if users[1:] else users[0].name
            leave = f"docker network disconnect {network} {first}"
            if not engine.network(network):
                # Its engine can't free what a running container has there.
                leave = f"docker stop {first}; docker network disconnect -f {network} {first}"
            if users[1:]:
                leave = f"for c in {' '.join(user.name for user in users)}; do {leave}; done"
            what = f"containers are on the overlay here: {some(map(_with_state, users))}"
            on_hosts.append(
                Refused(what, host=name, hint=f"take them off it with `{leave}` there, or remove them")
            )
    return [*on_hosts, *backend_of(facts.fleet).network_users(facts, network)]


def describe_stranded(facts: FleetFacts) -> list[str]:
    """Return a sentence about the containers that have left the network, and still need it to start."""
    network = facts.fleet.network.name
    stranded = [
        f"{one.name} on {host}"
        for host, engine in facts.engines.items()
        for one in engine.containers
        if one.mode == network and MANAGED_LABELS.isdisjoint(one.labels)
    ]
    sentence = (
        f"These were created with `--network {network}`, and can't start again without it, even though they "
        f"are disconnected: {some(stranded)}. Create them again on another network."
    )
    return [sentence] if stranded else []


def users_on(engine: Engine, network: str) -> tuple[Container, ...]:
    """Users' containers on a network, also stopped ones, which could not start again. Containers of services
    don't count, because the swarm replaces them."""
    users = (c for c in engine.containers if network in c.networks and MANAGED_LABELS.isdisjoint(c.labels))
    return tuple(sorted(users, key=lambda container: container.name))


def _with_state(container: Container) -> str:
    return container.name if container.running or container.paused else f"{container.name} (stopped)"
