"""Fits the projects' plans and the steps for their networks together, where both stop containers. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.projects.hosts.unvisited import TUNNEL_IMAGE
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.model import Obstacle
from overweave.remote.steps import Plan
from overweave.remote.steps.endpoints import DetachContainer

from .plan import ChangePlan

NETWORK_CHANGE = Obstacle("changes", subject="its network")


def list_replaced_containers(project: ProjectPlan) -> tuple[tuple[str, str], ...]:
    """Return the hosts and names of the containers that a plan stops, and that can wait for that on a new
    network. A proxy remembers its servers' addresses, and a member those of its fellows. A tunnel looks like
    a worker, and brings visitors."""
    stopped = {(step.host, name) for step in project.changes.steps for name in step.restarts}
    members = {name for names in project.members for name in names}
    return tuple(
        (host, container.name)
        for host, state in project.states.items()
        for container in state.containers
        if (host, container.name) in stopped and container.service not in (*state.proxies, *members)
        if not TUNNEL_IMAGE.search(container.image)
    )


def add_network_stops(planned: ChangePlan, networks: Plan) -> ChangePlan:
    """Return a plan in which no service that the ``networks`` take down is updated without downtime."""
    disturbed = {*_list_disturbed(networks)}
    return replace(planned, projects=[_correct_strategies(p, disturbed) for p in planned.projects])


def _list_disturbed(networks: Plan) -> Iterator[tuple[str, str]]:
    """Yield the host and the name of each container that is stopped or disconnected."""
    for step in networks.steps:
        names = [step.container] if isinstance(step, DetachContainer) else step.restarts
        yield from ((step.host, name) for name in names)


def _correct_strategies(project: ProjectPlan, disturbed: set[tuple[str, str]]) -> ProjectPlan:
    down = {
        container.service
        for host, state in project.states.items()
        for container in state.containers
        if container.is_running and (host, container.name) in disturbed
    }
    strategies = {
        name: found.add_obstacles([NETWORK_CHANGE]) if name in down and found.starts_first else found
        for name, found in project.strategies.items()
    }
    holds = project.holds.exclude_services(down, "its network changes")
    return replace(project, strategies=strategies, in_turns={*project.in_turns} - down, holds=holds)
