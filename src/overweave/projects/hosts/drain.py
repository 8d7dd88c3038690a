"""Chooses where the services of a drained host go, and where they return to. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import field

from overweave.agent.model.drain_mark import Drain, list_rebooting
from overweave.agent.model.placement import Placement
from overweave.agent.model.releases import DRAIN, UNDRAIN, History
from overweave.agent.project.base.records import mark_host
from overweave.agent.project.base.state import STOPPED
from overweave.agent.project.data.sharing import list_sharing_groups
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.grouping import join_groups
from overweave.fleet.session import Session
from overweave.projects.releases.advice import advise_on_unfinished
from overweave.projects.releases.history import find_history, is_whole
from overweave.projects.steps.base import ProjectStep
from overweave.projects.survey.facts import States, find_placement, require_readable
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Stage
from overweave.remote.steps.context import StepContext

from .placement import Wishes
from .staying import Staying, list_fellow_hosts


@frozen
class MarkHost(ProjectStep):
    drain: Drain | None = field(repr=False)

    def __str__(self) -> str:
        return "mark the host as drained" if self.drain else "let `up` use the host again"

    def run(self, context: StepContext) -> None:
        self._call(context, mark_host, drain=self.drain)


def survey_sharing(session: Session, host: str) -> list[list[str]]:
    """Return the groups of services, as PROJECT/SERVICE, that have the same data on a host."""
    return RemoteProject("").call(session, host, list_sharing_groups)


def plan_mark(host: str, drain: Drain | None) -> Stage:
    return Stage("mark", (MarkHost(host, "`up` goes by it", RemoteProject(""), drain),))


def choose_places(
    projects: Mapping[str, States], host: str, targets: Sequence[str], earlier: Drain | None, staying: Staying
) -> tuple[dict[str, Wishes], Drain]:
    """Return the new hosts of each project's services, and the host's mark. ``earlier`` is its present one.

    The services of a project, and of all that share data with it, go to the one of the ``targets`` that has
    the fewest, among those without fellows of their members. So tied ones stay together.
    """
    placed = {name: find_placement(states) for name, states in projects.items()}
    load = Counter(h for found in placed.values() for hosts in found["services"].values() for h in hosts)
    former = {name: dict(services) for name, services in (earlier["former"] if earlier else {}).items()}
    wishes: dict[str, Wishes] = {}
    groups = join_groups([name.partition("/")[0] for name in group] for group in staying.sharing)
    rankings: dict[str, list[str]] = {}
    for name, states in projects.items():
        if states[host].damage and states[host].containers:
            require_readable(name, states)
        if placed[name]["is_down"]:
            continue
        services = placed[name]["services"]
        cut_off = _list_moving(find_history(states), former.get(name, ()))
        places = {service: services[service] for service in cut_off if service in services}
        group = next((group for group in groups if name in group), {name})
        fellows = _count_fellows((placed[other] for other in group if other in placed), host)
        ranking = rankings.setdefault(min(group), sorted(targets, key=lambda h: (fellows[h], load[h])))
        for service in (service for service, hosts in services.items() if host in hosts):
            remaining = [other for other in services[service] if other != host]
            free = [other for other in ranking if other not in remaining]
            if not (remaining or free):
                raise Refused(f"no other host can take {name}/{service}", hint="add one, or undo a drain")
            places[service] = [*remaining, *free[:1]]
            former.setdefault(name, {})[service] = services[service]
        load.update(other for hosts in places.values() for other in hosts)
        wishes |= {name: places} if places else {}
    stopped = {name: list_stopped(name, projects[name], places, earlier) for name, places in wishes.items()}
    mark = Drain(former=former, stopped={name: own for name, own in stopped.items() if own})
    if earlier and "rebooting" in earlier:
        mark["rebooting"] = earlier["rebooting"]
    return wishes, mark


def _count_fellows(placements: Iterable[Placement], host: str) -> Counter[str]:
    """Return how many of a host's members have a fellow on each other host."""
    return Counter(
        other
        for placement in placements
        for service, hosts in placement["services"].items()
        if host in hosts
        for other in list_fellow_hosts(placement, service, host)
    )


def list_stopped(project: str, states: States, services: Collection[str], mark: Drain | None) -> list[str]:
    """Return those of some services that have containers, and don't run. For one whose move was cut off, only
    the drain's ``mark`` can tell whether it was stopped before. It also has the members that were only
    stopped for a reboot."""
    unfinished, stopped = find_history(states)["unfinished"], []
    for name in sorted({*services} - {*list_rebooting(mark, project)}):
        found = {container.state for state in states.values() for container in state.list_containers(name)}
        is_marked = mark and name in mark["stopped"].get(project, ())
        if found <= {*STOPPED} and (is_marked if name in unfinished else found):
            stopped.append(name)
    return stopped


def choose_former_places(
    projects: Mapping[str, States], drain: Drain, away: Collection[str]
) -> dict[str, Wishes]:
    """Return the hosts that the services had before a drain, as far as they still exist."""
    wishes: dict[str, Wishes] = {}
    for name in sorted(drain["former"].keys() & projects.keys()):
        placement, states = find_placement(projects[name]), projects[name]
        places = {
            service: [h for h in hosts if h in states or (h in away and h in placement["services"][service])]
            for service, hosts in drain["former"][name].items()
            if service in placement["services"] and states.keys() & hosts
        }
        wishes |= {name: places} if places and not placement["is_down"] else {}
    return wishes


def _list_moving(history: History, drained: Collection[str]) -> list[str]:
    """Return those of the ``drained`` services whose move was cut off. Format 1 has no attempts."""
    return [
        name
        for name in history["unfinished"]
        if name in drained and (name not in history["attempts"] or _is_move(history, name))
    ]


def _is_move(history: History, service: str) -> bool:
    return service in history["attempts"] and history["attempts"][service]["kind"] in (DRAIN, UNDRAIN)


def require_whole_release(project: str, states: States, moving: Collection[str], mark: Drain | None) -> None:
    """Raise `Refused` unless the project's release describes what runs. A move would otherwise bring back an
    older version, also of a database."""
    history = find_history(states)
    cut_off = _list_moving(history, mark["former"].get(project, ()) if mark else ())
    if updating := [
        name for name in history["unfinished"] if not (name in cut_off or _is_move(history, name))
    ]:
        hint = advise_on_unfinished(project, history, updating, states)
        raise Refused(f"the last update of {project} is half done", hint=hint)
    is_described = {*moving} <= history["running"].keys() if history["running"] else is_whole(states)
    if not is_described:
        raise Refused(
            f"no release of {project} has all the services that are to move",
            hint=f"`overweave up -p {project} --remove-orphans` records one",
        )
