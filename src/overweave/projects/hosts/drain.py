"""Moves the services of all projects off a host, and back. They come from the releases that the hosts
keep."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field
from shlex import quote

from overweave.agent.model.placement import Drain
from overweave.agent.project.records import mark_host
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.overlay.session import Session
from overweave.projects.change.options import UpOptions
from overweave.projects.change.up import UpPlan
from overweave.projects.planning.placement import Wishes
from overweave.projects.releases.history import Target, find_history
from overweave.projects.releases.rollback import iter_return_plans, survey_project
from overweave.projects.releases.stages import plan_first_release
from overweave.projects.steps.base import ProjectStep
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Plan, Stage, make_plan
from overweave.remote.steps.context import StepContext


@frozen
class MarkHost(ProjectStep):
    drain: Drain | None = field(repr=False)

    def __str__(self) -> str:
        return "mark the host as drained" if self.drain else "let `up` use the host again"

    def run(self, context: StepContext) -> None:
        self._call(context, mark_host, drain=self.drain)


def plan_mark(host: str, drain: Drain | None) -> Plan:
    return make_plan(Stage("mark", (MarkHost(host, "`up` goes by it", RemoteProject(""), drain),)))


def choose_places(
    projects: Mapping[str, States], host: str, targets: Sequence[str], earlier: Drain | None
) -> tuple[dict[str, Wishes], Drain]:
    """Return the new hosts of each project's services, and the host's mark. ``earlier`` is its present one.

    A project's services go to the one of the ``targets`` that has the fewest, so tied ones stay together.
    """
    placed = {name: find_placement(states) for name, states in projects.items()}
    load = Counter(h for found in placed.values() for hosts in found["services"].values() for h in hosts)
    former = {name: dict(services) for name, services in (earlier["former"] if earlier else {}).items()}
    wishes: dict[str, Wishes] = {}
    for name, placement in ((name, found) for name, found in placed.items() if not found["is_down"]):
        services = placement["services"]
        # An earlier run may have been cut off in the middle of a move.
        places = {
            s: services[s] for s in former.get(name, ()) if s in find_history(projects[name])["unfinished"]
        }
        for service in (service for service, hosts in services.items() if host in hosts):
            staying = [other for other in services[service] if other != host]
            free = sorted((other for other in targets if other not in staying), key=lambda other: load[other])
            if not (staying or free):
                raise Refused(f"no other host can take {name}/{service}", hint="add one, or undo a drain")
            places[service] = [*staying, *free[:1]]
            former.setdefault(name, {})[service] = services[service]
        load.update(other for hosts in places.values() for other in hosts)
        wishes |= {name: places} if places else {}
    return wishes, Drain(former=former)


def choose_former_places(projects: Mapping[str, States], drain: Drain) -> dict[str, Wishes]:
    """Return the hosts that the services had before a drain, as far as they still exist."""
    wishes: dict[str, Wishes] = {}
    for name in sorted(drain["former"].keys() & projects.keys()):
        placement, states = find_placement(projects[name]), projects[name]
        places = {
            service: [host for host in hosts if host in states]
            for service, hosts in drain["former"][name].items()
            if service in placement["services"] and states.keys() & hosts
        }
        wishes |= {name: places} if places and not placement["is_down"] else {}
    return wishes


def plan_first_releases(projects: Mapping[str, States], wishes: Mapping[str, Wishes]) -> Plan:
    """Plan to record a release of the projects that have none. Raises `Refused` for one whose releases don't
    describe what runs."""
    stages = []
    for name, places in wishes.items():
        history = find_history(projects[name])
        stages.append(stage := plan_first_release(RemoteProject(name), projects[name]))
        if {*history["unfinished"]} - places.keys() or not (
            stage.steps or places.keys() <= history["running"].keys()
        ):
            raise Refused(
                f"the last update of {name} is half done",
                hint=f"`overweave up` finishes it; `overweave rollback -p {quote(name)}` undoes it",
            )
    return make_plan(*stages)


def iter_move_plans(session: Session, wishes: Mapping[str, Wishes], options: UpOptions) -> Iterator[UpPlan]:
    """Yield the plans that move the services. Each goes by what the hosts have when it is asked for."""
    for name, places in wishes.items():
        states = survey_project(session, name, session.fleet.names)
        history = find_history(states)
        target = Target(history["current"], history["running"])
        yield from iter_return_plans(session, name, states, target, options, places)
