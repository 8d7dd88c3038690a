"""Finds the users of an overlay that a plan would remove, so that the task refuses before it removes
anything. Pure."""

from __future__ import annotations

from overweave.core.errors import Refused
from overweave.fleet.interface.lookup import backend_of, describe_control_plane
from overweave.remote.facts.docker.engine import MANAGED_LABELS, Container, Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RemoveNetwork, abbreviate_names


def check_removed_network_unused(facts: FleetFacts, plan: Plan) -> list[Refused]:
    """Return a refusal for each user of the fleet's network, if the plan removes the network or if an
    unreachable control plane hides it.

    Docker would also refuse to remove a network in use, but by then the plan would have removed the idle
    containers that keep the hosts on the overlay.
    """
    network = facts.fleet.network.name
    removes_network = any(isinstance(step, RemoveNetwork) and step.name == network for step in plan.steps)
    return (
        check_network_unused(facts) if removes_network or describe_control_plane(facts).hides_networks else []
    )


def check_network_unused(facts: FleetFacts) -> list[Refused]:
    """Return a refusal for each host, service and node that uses the fleet's network."""
    network = facts.fleet.network.name
    host_refusals = []
    for name in facts.fleet.names:
        engine = facts.engines.get(name)
        if engine and (users := list_network_user_containers(engine, network)):
            container = "$c" if users[1:] else users[0].name
            disconnect_command = f"docker network disconnect {network} {container}"
            if not engine.network(network):
                # Its engine can't free what a running container has there.
                disconnect_command = (
                    f"docker stop {container}; docker network disconnect -f {network} {container}"
                )
            if users[1:]:
                disconnect_command = (
                    f"for c in {' '.join(user.name for user in users)}; do {disconnect_command}; done"
                )
            message = (
                f"containers are on the overlay here: {abbreviate_names(map(_format_name_with_state, users))}"
            )
            host_refusals.append(
                Refused(
                    message,
                    host=name,
                    hint=f"take them off it with `{disconnect_command}` there, or remove them",
                )
            )
    return [*host_refusals, *backend_of(facts.fleet).network_users(facts, network)]


def describe_stranded(facts: FleetFacts) -> list[str]:
    """Return a warning, if needed, about containers that were created with the fleet's network as
    `--network`: even when disconnected, they can't start without it."""
    network = facts.fleet.network.name
    stranded = [
        f"{container.name} on {host}"
        for host, engine in facts.engines.items()
        for container in engine.containers
        if container.mode == network and MANAGED_LABELS.isdisjoint(container.labels)
    ]
    sentence = (
        f"These were created with `--network {network}`, and can't start again without it, even though they "
        f"are disconnected: {abbreviate_names(stranded)}. Create them again on another network."
    )
    return [sentence] if stranded else []


def list_network_user_containers(engine: Engine, network: str) -> tuple[Container, ...]:
    """List the users' containers on a network, including stopped ones, which could not start again without
    it.

    Containers of services don't count, because the swarm replaces them.
    """
    users = (c for c in engine.containers if network in c.networks and MANAGED_LABELS.isdisjoint(c.labels))
    return tuple(sorted(users, key=lambda container: container.name))


def _format_name_with_state(container: Container) -> str:
    return container.name if container.running or container.paused else f"{container.name} (stopped)"
