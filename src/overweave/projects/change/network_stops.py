"""Fits the projects' plans and the steps for their networks together, where both stop containers. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.agent.model.addresses import can_pin
from overweave.projects.hosts.unvisited import TUNNEL_IMAGE
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.model import Obstacle
from overweave.remote.steps import CreateNetwork, Plan
from overweave.remote.steps.endpoints import DetachContainer
from overweave.remote.steps.packages import list_docker_install_hosts

from .plan import ChangePlan

NETWORK_CHANGE = Obstacle("changes", subject="its network")


def list_replaced_containers(project: ProjectPlan) -> dict[tuple[str, str], str]:
    """Return the hosts and names of the containers that a plan stops, and that can wait for that on a new
    network, each with its program if it is a proxy. A member takes its turn only beside fellows that have
    found each other again. A tunnel looks like a worker, and brings visitors."""
    stopped = _list_stopped(project.changes)
    members = {name for names in project.members for name in names}
    return {
        (host, container.name): state.proxies.get(container.service, "")
        for host, state in project.states.items()
        for container in state.containers
        if (host, container.name) in stopped and container.service not in members
        if not TUNNEL_IMAGE.search(container.image)
    }


def add_network_stops(planned: ChangePlan, networks: Plan) -> ChangePlan:
    """Return a plan in which no service that the ``networks`` take down is updated without downtime,
    and which names those that stop twice."""
    disturbed, restarted = {*_list_disturbed(networks)}, _list_restarted(networks)
    joining = _list_joining(networks)
    if list_docker_install_hosts(networks.steps):
        # Only the plan after that has the steps for the networks.
        disturbed.update(pair for project in planned.projects for pair in _list_adopted_on_networks(project))
    projects = (_correct_strategies(project, disturbed, joining) for project in planned.projects)
    return replace(planned, projects=[_note_second_stops(project, restarted) for project in projects])


def _list_stopped(plan: Plan) -> set[tuple[str, str]]:
    return {(step.host, name) for step in plan.steps for name in step.restarts}


def _list_restarted(networks: Plan) -> set[tuple[str, str]]:
    """Return the host and the name of each container that is stopped, and started again."""
    if not (stopped := _list_stopped(networks)):
        return stopped
    # Imported late: the networks seldom stop a container.
    from overweave.remote.steps.moved_containers import StopMovedContainers

    waves = (wave for step in networks.steps if isinstance(step, StopMovedContainers) for wave in step.waves)
    return stopped - {(r.host, r.name) for wave in waves for r in wave if r.replaced_id}


def _note_second_stops(project: ProjectPlan, restarted: set[tuple[str, str]]) -> ProjectPlan:
    twice = restarted and restarted & _list_stopped(project.changes)
    names = {c.service for at, s in project.states.items() for c in s.containers if (at, c.name) in twice}
    if not names:
        return project
    note = f"these stop twice, for the networks and then for the release: {', '.join(sorted(names))}"
    return replace(project, notes=[*project.notes, note])


def _list_disturbed(networks: Plan) -> Iterator[tuple[str, str]]:
    """Yield the host and the name of each container that is stopped or disconnected."""
    for step in networks.steps:
        names = [step.container] if isinstance(step, DetachContainer) else step.restarts
        yield from ((step.host, name) for name in names)


def _list_adopted_on_networks(project: ProjectPlan) -> Iterator[tuple[str, str]]:
    """Yield the host and the name of each container that plain Compose has put on a project's network."""
    for name, host in project.adoption.differences if project.adoption else ():
        if (service := project.bundle.services.get(name)) and service.networks:
            yield from ((host, container.name) for container in project.states[host].list_containers(name))


def _list_joining(networks: Plan) -> set[tuple[str, str]]:
    """Return the host and the name of each container that moves to a network which spans hosts."""
    moves = [step for step in networks.steps if isinstance(step, DetachContainer)]
    created = (step for step in networks.steps if moves and isinstance(step, CreateNetwork))
    local = {(step.host, step.name) for step in created if not can_pin(step.spec)}
    return {(step.host, step.container) for step in moves if (step.host, step.network) not in local}


def _list_running_services(project: ProjectPlan, containers: set[tuple[str, str]]) -> set[str]:
    return {
        container.service
        for host, state in project.states.items()
        for container in state.containers
        if container.is_running and (host, container.name) in containers
    }


def _correct_strategies(
    project: ProjectPlan, disturbed: set[tuple[str, str]], joining: set[tuple[str, str]]
) -> ProjectPlan:
    down = _list_running_services(project, disturbed)
    strategies = {
        name: found.add_obstacles([NETWORK_CHANGE]) if name in down and found.starts_first else found
        for name, found in project.strategies.items()
    }
    holds = project.holds.add_network_change(down, _list_running_services(project, joining))
    return replace(project, strategies=strategies, in_turns={*project.in_turns} - down, holds=holds)
