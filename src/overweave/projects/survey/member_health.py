"""Asks the members of a set how they are now. Docker's word is as old as a check's interval and retries."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.project.readiness.members import list_failing_containers, survey_silence
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session

from .facts import HostState, States
from .remote import RemoteProject

HEALTHY, UNHEALTHY, STARTING = "(healthy)", "(unhealthy)", "(health: starting)"
OPENING_SECONDS = 60
"""For so long after its start, a server without a port counts as starting."""


def revise_health(session: Session, project: str, states: States, sets: Iterable[Collection[str]]) -> States:
    """Return the states with each member of some sets as unhealthy that fails its check now, or has none and
    lacks its port; the same object if there is no such member. If a whole set fails, Docker's word stays, or
    all its members would stop together."""
    sets = [*sets]
    return _revise_unchecked(session, project, _revise_checked(session, project, states, sets), sets)


def _revise_checked(
    session: Session, project: str, states: States, sets: Sequence[Collection[str]]
) -> States:
    passed = [_list_healthy(states, services) for services in sets]
    by_host = _group_by_host(states, {key for ids in passed for key in ids})
    answers = session.each(
        by_host,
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


def _revise_unchecked(
    session: Session, project: str, states: States, sets: Sequence[Collection[str]]
) -> States:
    unchecked = [_list_unchecked(states, services) for services in sets]
    by_host = _group_by_host(states, {c.id for containers in unchecked for c in containers})
    answers = session.each(
        by_host, lambda host: RemoteProject(project).call(session, host, survey_silence, by_host[host])
    ).all()
    ages = {key: age for found in answers.values() for key, age in found.items()}
    lacking = {c.id: ages[c.id] for containers in unchecked for c in _list_lacking(states, containers, ages)}
    return {host: _mark_silent(state, lacking) for host, state in states.items()} if lacking else states


def _list_lacking(
    states: States, containers: Sequence[ServiceContainer], silent: Collection[str]
) -> list[ServiceContainer]:
    """Return the ``silent`` containers of a set that should listen: their service did before its last start,
    or a fellow does whose name differs only in its number. Any other may be a worker."""
    listening = {_strip_numbers(c.service) for c in containers if c.id not in silent}
    starts = (start for state in states.values() for start in state.record["started"].items())
    former = {name for name, last in starts if last.get("has_listened") and listening}
    return [
        c
        for c in containers
        if c.id in silent and (c.service in former or _strip_numbers(c.service) in listening)
    ]


def _strip_numbers(service: str) -> str:
    return re.sub(r"[-_.]?\d+", "", service)


def _mark_silent(state: HostState, ages: Mapping[str, float]) -> HostState:
    verdicts = {key: STARTING if age < OPENING_SECONDS else UNHEALTHY for key, age in ages.items()}
    return replace(
        state,
        silent=[*state.silent, *(c.service for c in state.containers if c.id in ages)],
        containers=tuple(
            c._replace(status=f"{c.status} {verdicts[c.id]}") if c.id in ages else c for c in state.containers
        ),
    )


def _group_by_host(states: States, ids: Collection[str]) -> Mapping[str, Sequence[str]]:
    return group_by_key(
        (host, c.id) for host, state in states.items() for c in state.containers if c.id in ids
    )


def _list_unchecked(states: States, services: Collection[str]) -> list[ServiceContainer]:
    containers = (container for state in states.values() for container in state.list_containers(*services))
    return [
        container for container in containers if container.is_running and "health" not in container.status
    ]


def _list_healthy(states: States, services: Collection[str]) -> set[str]:
    containers = (container for state in states.values() for container in state.list_containers(*services))
    return {container.id for container in containers if container.status.endswith(HEALTHY)}


def _mark_sick(container: ServiceContainer) -> ServiceContainer:
    return container._replace(status=container.status.removesuffix(HEALTHY) + UNHEALTHY)
