"""Plans what the projects need before a host's containers go down, as for a reboot, and afterwards."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from overweave.agent.model.drain_mark import Drain, list_rebooting
from overweave.agent.model.members import list_members
from overweave.fleet.session import Session
from overweave.projects.hosts.drain import plan_mark
from overweave.projects.steps.members import Member
from overweave.projects.steps.services import StopServices
from overweave.projects.survey.facts import HostState, States, find_placement, is_deployed, survey_fleet
from overweave.projects.survey.member_health import revise_health
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Stage

from .control import StartContainers, list_followers
from .data_guard import require_valid_data
from .members import (
    examine_distributed_sets,
    examine_sets,
    is_healthy,
    is_starting,
    make_wait,
    plan_stop_wait,
)

Projects = Mapping[str, States]


def survey_answering_projects(session: Session) -> Projects:
    """Return the projects of `up` on the hosts whose engines answer. The members of the others are away."""
    return {
        name: revise_health(session, name, states, find_placement(states)["members"])
        for name, states in survey_fleet(session)[0].items()
        if is_deployed(states)
    }


def order_sick_first(projects: Projects, hosts: Iterable[str]) -> list[str]:
    """Return the hosts, first those with a member that is not healthy while a fellow is."""
    sick = {
        host
        for states in projects.values()
        for found in examine_sets(states)
        if found.healthy
        for _, host in {*found.members} - {*found.healthy, *found.starting}
    }
    return sorted(hosts, key=lambda host: host not in sick)


def plan_fellow_waits(session: Session, projects: Projects, host: str) -> Iterator[Stage]:
    """Yield the waits for the sets that are about to lose the members of a host."""
    for project, states in projects.items():
        for found in examine_distributed_sets(states):
            leaving = [member for member in found.members if member[1] == host]
            yield from (Stage("health", (wait,)) for wait in plan_stop_wait(session, project, found, leaving))


def plan_recovery(session: Session, projects: Projects, host: str = "") -> Iterator[Stage]:
    """Yield the waits for all members and health checks that are not failing now. Those for a ``host`` that
    is about to go down include its sick members, unless their whole set is sick."""
    for project, states in projects.items():
        awaited = [*_list_checked(states), *_list_stopped_for_reboot(project, states)]
        for found in examine_sets(states):
            awaited += (*found.healthy, *found.starting)
            if found.healthy and host in states:
                awaited += ((name, h) for name, h in found.members if h == host and states[h].runs(name))
        if awaited:
            silent = [name for state in states.values() for name in state.silent]
            wait = make_wait(
                session, project, [*dict.fromkeys(awaited)], "they have to be back", silent=silent
            )
            yield Stage("health", (wait,))


def _list_checked(states: States) -> Iterator[Member]:
    """Yield the services with a health check that has passed, or may yet, each with its host."""
    placement = find_placement(states)
    servers = (name for name in placement["services"] if name not in placement["jobs"])
    for name, host in list_members(placement, servers):
        state = states.get(host, HostState())
        has_check = any("health" in container.status for container in state.list_containers(name))
        if has_check and (is_healthy(state, name) or is_starting(state, name)):
            yield name, host


def _list_stopped_for_reboot(project: str, states: States) -> Iterator[Member]:
    """Yield the services that were stopped for a reboot, each with its host, in the order of their start."""
    placement = find_placement(states)
    for name, host in list_members(placement, placement["services"]):
        if host in states and name in list_rebooting(states[host].drain, project):
            yield name, host


def plan_clean_stops(projects: Projects, host: str) -> Iterator[Stage]:
    """Yield the stages that stop a drained host's members, and the services that restart with them. A
    shutdown would end them all at once, and together with their network."""
    mark = next((states[host].drain for states in projects.values() if host in states), None)
    if not mark:
        return
    rebooting, stops = dict(mark.get("rebooting", {})), []
    for project, states in projects.items():
        placement, state = find_placement(states), states[host]
        members = {name for services in placement["members"] for name in services}
        wanted = members | list_followers({host: state}, members)
        for name in reversed([name for name in placement["services"] if name in wanted and state.runs(name)]):
            rebooting[project] = sorted({*rebooting.get(project, ()), name})
            running = state.list_running([name])
            stops.append(StopServices(host, "its host reboots", RemoteProject(project), [name], running))
    if stops:
        yield plan_mark(host, mark | {"rebooting": rebooting})
        yield from (Stage(step.services[0], (step,)) for step in stops)


def plan_starts_after_reboot(session: Session, projects: Projects) -> Iterator[Stage]:
    """Yield the stages that start what `plan_clean_stops` has stopped. Raises `Refused` if its data is not in
    order, as when a disk is missing."""
    for project, states in projects.items():
        stopped = [
            (name, host)
            for name, host in _list_stopped_for_reboot(project, states)
            if not states[host].runs(name)
        ]
        for name, host in stopped:
            require_valid_data(session, project, states, {name: [host]})
            why = "it was stopped for the reboot"
            yield Stage(name, (StartContainers(host, why, RemoteProject(project), [name], (), False, None),))


def plan_end_of_reboot(projects: Projects) -> Iterator[Stage]:
    """Yield the stages that take the stopped members out of the hosts' marks."""
    marks = {host: state.drain for states in projects.values() for host, state in states.items()}
    for host, mark in marks.items():
        if mark and "rebooting" in mark:
            yield plan_mark(host, Drain(former=mark["former"], stopped=mark["stopped"]))
