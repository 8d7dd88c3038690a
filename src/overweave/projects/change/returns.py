"""Decides which services with data may go back after a failure. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.agent.model.releases import ROLLBACK, UP
from overweave.core.printable import to_safe_line
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.kept_data import find_kept_data
from overweave.projects.releases.history import find_history, get_attempt
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.survey.facts import States, list_service_ids

Comparisons = Mapping[str, Mapping[str, str]]
"""The answer of `compare_censuses`, by host."""


def list_replaced(project: ProjectPlan, states: States, host: str = "") -> set[str]:
    """Return the services that have other containers than before the run, on any host or on one. Those that
    were only created don't count."""
    return {
        container.service
        for state in ([states[host]] if host else states.values())
        for container in state.list_containers(*project.bundle.services)
        if container.state != "created"
        and container.id not in list_service_ids(project.states, container.service)
    }


def list_upgraded(project: ProjectPlan, states: States, comparisons: Comparisons) -> set[str]:
    """Return the services with data on which another version than that of the release has run."""
    compared = {name for found in comparisons.values() for name in found}
    # An earlier run that has failed may have replaced some, too.
    touched = (list_replaced(project, states) - project.moving.keys()).union(
        find_history(project.states)["unfinished"]
    )
    kept = find_kept_data(states)
    return compared | {name for name in touched if any(data.is_present for data in kept.get(name, ()))}


def find_staying(project: ProjectPlan, states: States, comparisons: Comparisons) -> dict[str, str]:
    """Return why each of the upgraded services must keep its new version, as far as it must."""
    upgraded = sorted(list_upgraded(project, states, comparisons))
    staying = {name: why for name in upgraded if (why := _find_reason(project, states, comparisons, name))}
    kept = find_kept_data(states)
    # The others would lose their network with the container that owns it.
    tied = {
        name: f"it shares its network namespace with {data.service}"
        for name in upgraded
        for data in kept.get(name, ())
        if data.service in staying
    }
    return tied | staying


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
