"""Decides which services with data may go back after a failure. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from typing import NamedTuple

from overweave.agent.model.releases import ROLLBACK, UP
from overweave.core.printable import to_safe_line
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.kept_data import find_kept_data
from overweave.projects.releases.history import find_history, get_attempt
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.survey.facts import States

Comparisons = Mapping[str, Mapping[str, str]]
"""The answer of `compare_censuses`, by host."""


class Returns(NamedTuple):
    """The ``upgraded`` services have data on which another version than that of the release has run.
    ``staying`` says why some of them must keep it."""

    upgraded: Set[str] = frozenset()
    staying: Mapping[str, str] = {}


def list_replaced(project: ProjectPlan, states: States) -> set[tuple[str, str]]:
    """Return each service and host that has other containers than before the run. Those that were only
    created don't count."""
    former = {container.id for state in project.states.values() for container in state.containers}
    return {
        (container.service, host)
        for host, state in states.items()
        for container in state.list_containers(*project.bundle.services)
        if container.state != "created" and container.id not in former
    }


def judge_returns(
    project: ProjectPlan, states: States, comparisons: Comparisons, replaced: Set[str]
) -> Returns:
    """Return which services with data may go back, after a run that has ``replaced`` some."""
    kept = find_kept_data(states)
    # An earlier run that has failed may have replaced some, too.
    touched = {*(replaced - project.moving.keys()), *find_history(project.states)["unfinished"]}
    upgraded = {name for found in comparisons.values() for name in found}
    upgraded |= {name for name in touched if any(data.is_present for data in kept.get(name, ()))}
    staying = {name: why for name in upgraded if (why := _find_reason(project, states, comparisons, name))}
    # The others would lose their network with the container that owns it.
    tied = {
        name: f"it shares its network namespace with {data.service}"
        for name in upgraded
        for data in kept.get(name, ())
        if data.service in staying
    }
    return Returns(upgraded, tied | staying)


def _find_reason(project: ProjectPlan, states: States, comparisons: Comparisons, name: str) -> str:
    before, version = find_history(project.states), find_history(states)["running"].get(name)
    if not (service := project.bundle.services.get(name)):
        return "it is no part of this run"
    if not version:
        return "it is new, and has data"
    attempt = get_attempt(before, name)
    if name in before["unfinished"] and (attempt["answers"] or attempt["kind"] not in (UP, ROLLBACK)):
        return "an earlier run has left its data half moved"
    former: Collection[str] = list_former_hosts(project.states).get(name, ())
    for host, state in states.items():
        images = {c.image_content for c in state.list_containers(name) if c.state != "created"}
        if images and host not in former and name not in project.moving:
            return f"it has data on {host} now, too"
        if images and images <= {*version["images"].get("", ())}:
            continue
        if change := comparisons.get(host, {}).get(name):
            return f"{to_safe_line(change, 300)} on {host}"
        if images and name not in comparisons.get(host, {}) and not service.update.may_go_back:
            return "its new image may have changed its data"
    return ""
