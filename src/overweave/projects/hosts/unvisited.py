"""Finds the services that no visitor can reach while a host reboots, wherever they run. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from overweave.agent.model.host_health import name_service
from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.model.shapes import Shape
from overweave.core.grouping import join_groups
from overweave.projects.survey.facts import HostState, States, find_placement

TUNNEL_IMAGE = re.compile("cloudflared|tailscale|ngrok|frpc|newt|tunnel")
"""These bring visitors without a published port."""
RETURNING_POLICIES = ("always", "unless-stopped")


def find_unvisited(projects: Mapping[str, States], host: str) -> list[str]:
    """Return a host's services, as PROJECT/SERVICE, whose visitors all come through ports of that host, and
    that need nobody's help after a reboot. Projects that share a network share their visitors."""
    links = (
        [project, *(f"network {name}" for name in _get_shape(state, container).get("networks", ()))]
        for project, states in projects.items()
        for state in states.values()
        for container in state.containers
    )
    unvisited: list[str] = []
    for group in join_groups(links):
        neighbours = {project: projects[project] for project in sorted(group & projects.keys())}
        if {*_list_entrances(neighbours)} == {host}:
            unvisited += (
                name_service(project, name)
                for project, states in neighbours.items()
                for name in _list_returning(states, host)
            )
    return unvisited


def _get_shape(state: HostState, container: ServiceContainer) -> Shape:
    last = state.record["started"].get(container.service)
    return last.get("shape", Shape()) if last else Shape()


def _list_entrances(projects: Mapping[str, States]) -> Iterator[str]:
    """Yield the host of each container with a published port, and "" for one that may get visitors in another
    way, such as one in its host's network."""
    for states in projects.values():
        for host, state in states.items():
            for container in (container for container in state.containers if container.is_running):
                if TUNNEL_IMAGE.search(container.image) or not _get_shape(state, container).get("networks"):
                    yield ""
                elif container.ports:
                    yield host


def _list_returning(states: States, host: str) -> set[str]:
    """Return the services on a host that Docker starts again after a reboot, and the jobs."""
    state, jobs = states[host], find_placement(states)["jobs"]
    return {
        container.service
        for container in state.containers
        if container.service in jobs or _get_shape(state, container).get("restart") in RETURNING_POLICIES
    }
