"""Says how the members of a set are doing, and plans the waits around their stops outside of a change."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from overweave.agent.model.members import list_members
from overweave.agent.project.readiness.members import describe_readiness
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.projects.steps.members import AwaitMembers, Member
from overweave.projects.steps.services import WAIT_SECONDS
from overweave.projects.survey.facts import HostState, States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps.context import StepContext


@frozen
class AwaitRecovery(AwaitMembers):
    """The wait of a task that has no option for its length."""

    def run(self, context: StepContext) -> None:
        try:
            super().run(context)
        except OverweaveError as e:
            e.message = e.message.replace(" (--timeout)", "")
            raise


class SetHealth(NamedTuple):
    """The ``members`` of a set. Those that are neither ``healthy`` nor ``starting`` are sick or away. The
    ``silent`` services have a member that lacks its port."""

    members: Sequence[Member]
    healthy: Sequence[Member]
    starting: Sequence[Member]
    silent: Sequence[str]


class Readiness(NamedTuple):
    """How to tell that some services are back: the longest ``start_period`` of their health checks, and
    those that must be ``listening`` for connections."""

    start_period: float
    listening: Sequence[str]


def is_healthy(state: HostState, service: str) -> bool:
    containers = state.list_containers(service)
    return bool(containers) and all(container.is_ready for container in containers)


def is_starting(state: HostState, service: str) -> bool:
    """Return whether a service lacks nothing but the first pass of a health check."""
    lagging = [container for container in state.list_containers(service) if not container.is_ready]
    return bool(lagging) and all(container.status.endswith("starting)") for container in lagging)


def examine_set(states: States, services: Iterable[str]) -> SetHealth:
    members = list_members(find_placement(states), services)
    present = [(service, host) for service, host in members if host in states]
    return SetHealth(
        members,
        healthy=[(service, host) for service, host in present if is_healthy(states[host], service)],
        starting=[(service, host) for service, host in present if is_starting(states[host], service)],
        silent=[service for service, host in present if service in states[host].silent],
    )


def examine_sets(states: States) -> Iterator[SetHealth]:
    """Yield the sets of a project, unless it is down."""
    placement = find_placement(states)
    if not placement["is_down"]:
        yield from (examine_set(states, services) for services in placement["members"])


def examine_distributed_sets(states: States) -> Iterator[SetHealth]:
    """Yield the sets with several hosts. One that is all on one host has no fellow to wait for."""
    return (found for found in examine_sets(states) if len({host for _, host in found.members}) > 1)


def survey_readiness(
    session: Session, project: str, running: Collection[Member], silent: Collection[str]
) -> Readiness:
    """Ask the hosts of some services how to wait for them. Do that before they stop. The ``silent`` ones
    must listen, although they don't now."""
    services = group_by_key((host, service) for service, host in running)
    answers = session.each(
        services, lambda host: RemoteProject(project).call(session, host, describe_readiness, services[host])
    ).all()
    portless = {name for host, found in answers.items() for name in {*services[host]} - {*found["listening"]}}
    return Readiness(
        start_period=max((found["start_period"] for found in answers.values()), default=0),
        listening=sorted({service for service, _ in running} - portless | {*silent}),
    )


def make_wait(
    session: Session,
    project: str,
    awaited: Sequence[Member],
    why: str,
    *,
    silent: Collection[str],
    stopping: Sequence[Member] = (),
    away: Sequence[Member] = (),
) -> AwaitRecovery:
    start_period, listening = survey_readiness(session, project, awaited, silent)
    host, seconds = (stopping or awaited)[0][1], WAIT_SECONDS + start_period
    return AwaitRecovery(host, why, RemoteProject(project), awaited, seconds, listening, stopping, away)


def plan_stop_wait(
    session: Session, project: str, found: SetHealth, leaving: Collection[Member]
) -> Iterator[AwaitRecovery]:
    """Yield the wait before some members of a set stop together, unless none of them serves."""
    alive = [*found.healthy, *found.starting]
    if stopping := [member for member in alive if member in leaving]:
        fellows = [member for member in alive if member not in leaving]
        away = [member for member in found.members if member not in (*alive, *leaving)]
        why = "a set loses one member at a time"
        yield make_wait(
            session, project, fellows or stopping, why, silent=found.silent, stopping=stopping, away=away
        )
