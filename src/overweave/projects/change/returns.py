"""Decides which services with data may go back after a failure. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Set
from typing import NamedTuple

from overweave.agent.model.data_keys import describe_path
from overweave.agent.model.releases import ROLLBACK, UP
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.reading.kept_data import KeptData, find_kept_data, list_own
from overweave.projects.releases.history import find_history, get_attempt
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.survey.facts import HostState, States

Comparisons = Mapping[str, Mapping[str, str]]
"""The answer of `compare_censuses`, by host."""


class Tie(NamedTuple):
    """A ``service`` can't go back while the ``holder`` stays. ``what`` is the thing that they share."""

    service: str
    holder: str
    what: str


class Returns(NamedTuple):
    """The ``upgraded`` services have data on which another version than that of the release has run.
    ``staying`` says why some of them must keep it."""

    upgraded: Set[str] = frozenset()
    staying: Mapping[str, str] = {}
    ties: Collection[Tie] = ()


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
    ties = [
        Tie(name, data.service, "its network namespace") for name in upgraded for data in kept.get(name, ())
    ]
    ties += (*_list_data_ties(project, states, comparisons), *_list_code_ties(project, states))
    return Returns(upgraded, add_tied(staying, ties), ties)


def add_tied(staying: Mapping[str, str], ties: Collection[Tie]) -> dict[str, str]:
    """Return the ``staying`` services and all that must stay with them, each with its reason."""
    found, by_holder = dict(staying), group_by_key((tie.holder, tie) for tie in ties)
    holders = sorted(found)
    for holder in holders:
        for tie in by_holder.get(holder, ()):
            if tie.service not in found:
                found[tie.service] = f"it shares {tie.what} with {holder}"
                holders.append(tie.service)
    return found


def _list_data_ties(project: ProjectPlan, states: States, comparisons: Comparisons) -> Iterator[Tie]:
    """Yield the services with new code that mount what another such one writes to. Their own census does
    not show what that has written before they were replaced."""
    services, hosts = project.bundle.services, locate_new_code(states)
    compared = {name for found in comparisons.values() for name in found}
    bound = {n for n in hosts.keys() & services if n in compared or not services[n].update.may_go_back}
    kept = find_kept_data(project.states, project.bundle, hosts=project.hosts)
    for data in (data for name in sorted(hosts) for data in list_own(kept, name) if data.key):
        for name in sorted(_list_users(project, data) & bound):
            if data.is_shared or hosts[name] & hosts[data.service]:
                yield Tie(name, data.service, data.what)


def _list_code_ties(project: ProjectPlan, states: States) -> Iterator[Tie]:
    """Yield the services that mount the new code of another. Their way back would give it the old."""
    services = project.bundle.services
    shipped = group_by_key(
        (m.path, name) for name, own in services.items() for m in own.mounts.values() if m.scope
    )
    for path, names in shipped.items():
        holders = (name for name in names if any(_has_other_code(state, name) for state in states.values()))
        for holder in holders if project.rereading >= {*names} else ():
            yield from (Tie(name, holder, describe_path(path)) for name in names)


def _has_other_code(state: HostState, service: str) -> bool:
    return bool((last := state.record["started"].get(service)) and last.get("has_other_code"))


def locate_new_code(states: States) -> dict[str, set[str]]:
    """Return the hosts on which each service has started with other code than that of the release."""
    released, hosts = find_history(states)["running"], dict[str, set[str]]()
    for host, state in states.items():
        for c in (c for c in state.containers if c.state != "created"):
            images = released[c.service]["images"].get("", ()) if c.service in released else ()
            if c.image_content not in images or _has_other_code(state, c.service):
                hosts.setdefault(c.service, set()).add(host)
    return hosts


def _list_users(project: ProjectPlan, data: KeptData) -> set[str]:
    """Return the services that mount some data, before the run or in its files. Readers count, too."""
    former = {user.service for state in project.states.values() for user in state.get_data(data.key).users}
    services = project.bundle.services.items()
    return former | {
        name for name, found in services if any(m.key == data.key for m in found.mounts.values())
    }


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
        if images and images <= {*version["images"].get("", ())} and not _has_other_code(state, name):
            continue
        if change := comparisons.get(host, {}).get(name):
            return f"{to_safe_line(change, 300)} on {host}"
        if images and name not in comparisons.get(host, {}) and not service.update.may_go_back:
            return "its new version may have changed its data"
    return ""
