"""Asks the members of a set how they are now. Docker's word is as old as a check's interval and retries."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.project.readiness.members import list_failing_containers
from overweave.fleet.session import Session

from .facts import States
from .remote import RemoteProject

HEALTHY, UNHEALTHY = "(healthy)", "(unhealthy)"


def revise_health(session: Session, project: str, states: States, sets: Iterable[Collection[str]]) -> States:
    """Return the states with each member of some sets as unhealthy that fails its check now; the same object
    if there is none. If a whole set fails, Docker's word stays, or all its members would stop together."""
    passed = [_list_healthy(states, services) for services in sets]
    asked = {key for ids in passed for key in ids}
    by_host = {host: [c.id for c in state.containers if c.id in asked] for host, state in states.items()}
    answers = session.each(
        [host for host, ids in by_host.items() if ids],
        lambda host: RemoteProject(project).call(session, host, list_failing_containers, by_host[host]),
    ).all()
    failing = {key for ids in answers.values() for key in ids}
    sick = {key for ids in passed if not ids <= failing for key in ids & failing}
    if not sick:
        return states
    return {
        host: replace(state, containers=tuple(_mark_sick(c) if c.id in sick else c for c in state.containers))
        for host, state in states.items()
    }


def _list_healthy(states: States, services: Collection[str]) -> set[str]:
    containers = (container for state in states.values() for container in state.list_containers(*services))
    return {container.id for container in containers if container.status.endswith(HEALTHY)}


def _mark_sick(container: ServiceContainer) -> ServiceContainer:
    return container._replace(status=container.status.removesuffix(HEALTHY) + UNHEALTHY)
