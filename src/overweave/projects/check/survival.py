"""Says which hosts' loss a project would not survive, and why. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.host_health import is_served_on
from overweave.agent.model.members import find_set
from overweave.core.grouping import group_by_key
from overweave.core.wording import join_first_items
from overweave.projects.reading.model import JOB_CONDITION
from overweave.projects.survey.facts import States, find_placement

if TYPE_CHECKING:
    from overweave.projects.planning.model import ProjectPlan

Hosts = Mapping[str, Sequence[str]]
"""Hosts by service."""
MAX_HOSTS, MAX_SERVICES = 5, 4


class FatalHost(NamedTuple):
    """The ``services`` that run only on a host, and those of the ``sets`` that it would leave without a
    majority."""

    host: str
    services: Sequence[str]
    sets: Sequence[Sequence[str]]

    def describe(self) -> str:
        reasons = [f"no majority of {', '.join(members)} would be left" for members in self.sets]
        if names := self.services:
            reasons.insert(
                0, f"{join_first_items(names, MAX_SERVICES)} run{'s' * (not names[1:])} only there"
            )
        return f"{self.host} ({'; '.join(reasons)})"


class Survival(NamedTuple):
    """A project's ``fatal`` hosts. If it ``has_sets``, nobody has seen that their members stand in for each
    other."""

    project: str
    fatal: Sequence[FatalHost]
    has_sets: bool

    def describe(self) -> str:
        if self.fatal:
            hosts = join_first_items([found.describe() for found in self.fatal], MAX_HOSTS, ", or of ")
            return f"{self.project} would not survive the loss of {hosts}"
        proviso = ", if its members take over from each other" if self.has_sets else ""
        return f"{self.project} keeps all its services if any one host is lost{proviso}"


def _find_survival(project: str, placed: Hosts, serving: Hosts, sets: Collection[Sequence[str]]) -> Survival:
    """Return the fatal hosts, given where each service is ``placed``, and where it is ``serving``."""
    groups = dict.fromkeys(tuple(n for n in find_set(sets, name) or [name] if n in placed) for name in placed)
    alone, needed = list[tuple[str, str]](), list[tuple[str, Sequence[str]]]()
    has_sets = False
    for group in groups:
        hosts = [host for name in group for host in serving[name]]
        total = sum(len(placed[name]) for name in group)
        is_set = total > 1 and bool(find_set(sets, group[0]))
        has_sets |= is_set
        for host in dict.fromkeys(hosts):
            if not (rest := len(hosts) - hosts.count(host)):
                alone += ((host, name) for name in group if serving[name])
            elif is_set and 2 * rest <= total:
                needed.append((host, group))
    services, majorities = group_by_key(alone), group_by_key(needed)
    fatal = [
        FatalHost(h, services.get(h, []), majorities.get(h, [])) for h in sorted({*services, *majorities})
    ]
    return Survival(project, fatal, has_sets)


def judge_survival(project: str, states: States, lost: Collection[str]) -> Survival | None:
    """Return what a running project would survive; None if it is down, or a part of it serves nowhere. A
    host that was not asked serves, unless it is ``lost``."""
    placement = find_placement(states)
    idle = {*placement["jobs"], *placement["held"]}
    placed = {name: hosts for name, hosts in placement["services"].items() if name not in idle}
    served = {host: state.health.serving for host, state in states.items()}
    serving = {
        name: [
            h for h in hosts if h not in lost and (h not in served or is_served_on(served[h], project, name))
        ]
        for name, hosts in placed.items()
    }
    groups = (find_set(placement["members"], name) or [name] for name in placed)
    if placement["is_down"] or not placed or not all(any(map(serving.get, group)) for group in groups):
        return None
    return _find_survival(project, placed, serving, placement["members"])


def foresee_survival(project: ProjectPlan) -> Survival:
    """Return what a project will survive after a plan."""
    last, bundle = find_placement(project.states), project.bundle
    unused = (name for name, service in bundle.services.items() if not service.replicas)
    idle = {*last["jobs"], *bundle.find_awaited(JOB_CONDITION), *unused}
    others = {name: hosts for name, hosts in last["services"].items() if name in bundle.unselected}
    placed = {name: hosts for name, hosts in {**others, **project.hosts}.items() if name not in idle}
    return _find_survival(project.name, placed, placed, project.members)
