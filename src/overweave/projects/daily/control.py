"""Plans `stop`, `start` and `restart`, which leave the containers as they are. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from overweave.agent.project.control import start_containers
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.projects.steps.services import ServiceStep, StopServices
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Stage
from overweave.remote.steps.context import StepContext

WHY = "you have said so"


@frozen
class StartContainers(ServiceStep):
    is_restart: bool
    seconds: float

    def __str__(self) -> str:
        return f"{'restart' if self.is_restart else 'start'} {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        self._call(
            context,
            start_containers,
            services=list(self.services),
            restarts=self.is_restart,
            seconds=self.seconds,
        )


def _list_in_order(states: States, named: Collection[str]) -> list[str]:
    """Return the named services of a project, or all, in the order of their start."""
    found = sorted({container.service for state in states.values() for container in state.containers})
    return [
        name
        for name in dict.fromkeys((*find_placement(states)["services"], *found))
        if name in named or not named
    ]


def plan_stop(project: str, states: States, named: Collection[str]) -> Iterator[Stage]:
    for name in reversed(_list_in_order(states, named)):
        steps = (
            StopServices(host, WHY, RemoteProject(project), [name], state.list_running([name]))
            for host, state in states.items()
            if any(c.state not in ("exited", "created") for c in state.list_containers(name))
        )
        yield Stage(name, tuple(steps))


def plan_start(
    project: str, states: States, named: Collection[str], seconds: float, *, restarts: bool
) -> Iterator[Stage]:
    """Yield the stages that start services where they are placed. A restart goes host by host, and includes
    the services that restart with the named ones. Raises `Refused` for a named one without a container."""
    placed = find_placement(states)["services"]
    followers = _list_followers(states, named) if restarts else ()
    for name in _list_in_order(states, named and {*named, *followers}):
        hosts = [
            h for h, state in states.items() if state.list_containers(name) and h in placed.get(name, [h])
        ]
        if not hosts and name in named:
            raise Refused(
                f"service {name} has no container where it is placed", hint="`overweave up` creates it"
            )
        if placed and name not in (*placed, *named):
            continue
        steps = [
            StartContainers(
                host,
                WHY,
                RemoteProject(project),
                [name],
                states[host].list_running([name]) * restarts,
                restarts,
                seconds,
            )
            for host in hosts
            if restarts or not all(container.is_running for container in states[host].list_containers(name))
        ]
        yield from (Stage(name, (step,)) for step in steps) if restarts else [Stage(name, tuple(steps))]


def _list_followers(states: States, named: Collection[str]) -> set[str]:
    ids = {container.id for state in states.values() for container in state.list_containers(*named)}
    return {
        name
        for state in states.values()
        for name, last in state.record["started"].items()
        if ids.intersection(last["follows"]) and state.runs(name)
    }
