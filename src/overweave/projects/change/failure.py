"""Takes the way back after a change has failed, and says what has become of the projects."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial

from overweave.agent.model.releases import DRAIN, UNDRAIN
from overweave.agent.project.data.census import compare_censuses
from overweave.agent.project.readiness.problems import describe_troubles
from overweave.agent.project.readiness.work import await_work, list_preparing
from overweave.core.errors import ConnectionProblem, FleetError, Interrupted, OverweaveError, Refused
from overweave.core.findings import Finding
from overweave.deploy.changes import apply_plan
from overweave.fleet.session import Session
from overweave.projects.data.stranded import Stranded, find_stranded
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.releases.history import find_history
from overweave.projects.steps.one_offs import ReturnTags
from overweave.projects.steps.services import StartServices, choose_wait
from overweave.projects.survey.facts import survey_host, survey_project
from overweave.projects.survey.member_health import revise_health
from overweave.projects.survey.remote import forget_programs
from overweave.remote.apply.fleet_context import Done
from overweave.remote.steps import Stage, make_plan

from .held_releases import disregard_services
from .model import Change
from .networks import find_faults_below
from .plan import ChangePlan
from .undo import Trouble, Undoing, for_undo

Undo = Callable[[Change], Sequence[Finding]]
"""Runs a way back, and returns the errors for the files that it has left as they were."""
Busy = Mapping[str, Mapping[str, str]]
"""By host, the service of each container that may be at work."""
DescribeStranded = Callable[[ChangePlan, Sequence[Stranded]], Iterable[str]]
"""Words the services that a failure has left between two hosts."""


@contextlib.contextmanager
def undo_failure(
    session: Session,
    planned: ChangePlan,
    undo: Undo,
    describe_stranded: DescribeStranded,
    *,
    is_trusted: bool,
) -> Iterator[Done]:
    """Yield the record of the steps that the block completes. If it fails, have ``undo`` run the changes that
    lead back, and add to the error what has become of the projects. If the fleet ``is_trusted`` without
    preflight, that runs now."""
    done = Done()
    try:
        yield done
    except OverweaveError as e:
        stranded = [
            found
            for project in planned.projects
            for found in find_stranded(project.name, project.moving.items(), planned.plan.steps, done.steps)
        ]
        causes = e.failures if isinstance(e, FleetError) else [e]
        is_lost, is_interrupted = (
            any(isinstance(c, kind) for c in causes) for kind in (ConnectionProblem, Interrupted)
        )
        # Ctrl-C ends a run at once, unless that would leave a service stopped.
        stopped = {found.project for found in stranded if not found.has_started}
        projects = [p for p in planned.projects if p.name in stopped or not is_interrupted]
        with session.cancel.lifted() as was_cancelled:
            if was_cancelled:
                forget_programs(session)
            if planned.change.one_off and not is_lost:
                e.also += _return_lent_tags(session, planned)
            if planned.change.undoes_failure and projects and not is_lost:
                e.also += _undo_projects(session, planned, projects, causes, done, undo)
            e.also += describe_stranded(planned, [_look_at_source(session, s, causes) for s in stranded])
        if is_trusted and not (is_lost or is_interrupted):
            e.also += (f"{f.where}: {f.line}".removeprefix(": ") for f in find_faults_below(session))
        raise


def _return_lent_tags(session: Session, planned: ChangePlan) -> list[str]:
    """Undo what the images of a one-off container have done to the release's tags. Return why that failed."""
    try:
        for step in (step for step in planned.plan.steps if isinstance(step, ReturnTags)):
            apply_plan(session, make_plan(Stage("tags", (step,))))
    except OverweaveError as e:
        return ["a tag of the release may mean the new image until the next `up`:", *str(e).splitlines()]
    return []


def _look_at_source(session: Session, stranded: Stranded, causes: Sequence[OverweaveError]) -> Stranded:
    """Return a service with what its source shows now, if that answers."""
    is_lost = any(isinstance(cause, ConnectionProblem) and cause.host == stranded.source for cause in causes)
    if not (stranded.has_started or is_lost):
        with contextlib.suppress(OverweaveError):
            state = survey_host(session, stranded.source).get_state(stranded.project)
            is_back, is_unfinished = state.runs(stranded.service), state.record["history"]["unfinished"]
            is_placed = stranded.source in state.record["placement"]["services"].get(stranded.service, ())
            return stranded._replace(is_back=is_back, is_settled=is_back and is_placed and not is_unfinished)
    return stranded


def _undo_projects(
    session: Session,
    planned: ChangePlan,
    projects: Sequence[ProjectPlan],
    causes: Sequence[OverweaveError],
    done: Done,
    undo: Undo,
) -> list[str]:
    """Return projects to what they ran before, and return the lines that say what has become of them."""
    lines: list[str] = []
    unannounced = list(causes)
    started = {
        (s.project.name, name) for s in done.steps if isinstance(s, StartServices) for name in s.services
    }
    arrived = {p.name: [name for name in p.moving if (p.name, name) in started] for p in planned.projects}
    joint = [name for project in planned.projects if project.is_joint for name in arrived[project.name]]

    def announce_and_undo(change: Change) -> Sequence[Finding]:
        while unannounced:
            # Only the reason for the way back: the error at the end has the log.
            cause = unannounced.pop(0)
            session.progress(cause.host, cause.headline)
        return undo(change)

    for project in projects:
        try:
            moved = joint if project.is_joint else arrived[project.name]
            decide = partial(_decide_undo, session, planned.change, project, moved)
            if (busy := _find_busy(session, planned.change, project)) and decide({}).change:
                # What has failed must not stay down until they are done.
                services = {name for own in busy.values() for name in own.values()}
                disregard_services(session, project.name, services)
                _undo_project(partial(decide, busy=services), announce_and_undo, lambda names: ())
                _await_busy(session, project, busy, choose_wait(planned.change.instructions.timeout))
            lines += _undo_project(decide, announce_and_undo, partial(_find_troubles, session, project))
        except Interrupted:
            raise
        except OverweaveError as e:
            lines += (f"{project.name} could not be returned to its former release:", *str(e).splitlines())
            lines += _describe_stopped(session, project)
    if (mark := planned.change.mark) and (mark.drain or mark.former):
        lines.append(
            f"{mark.host} stays marked as drained, until `overweave drain {mark.host} --undo` succeeds"
        )
    return lines


def _list_former_ids(project: ProjectPlan) -> list[str]:
    return [container.id for state in project.states.values() for container in state.containers]


def _find_busy(session: Session, failed: Change, project: ProjectPlan) -> Busy:
    """Ask the hosts for the run's containers that may be at work, as when another one has failed first."""
    if failed.cause.kind in (DRAIN, UNDRAIN) or not any(
        state.containers for state in project.states.values()
    ):
        return {}
    services, former = sorted(project.started), _list_former_ids(project)
    answers = session.each(
        {host for _, host in project.reasons},
        lambda host: project.bundle.remote.call(session, host, list_preparing, services, former),
    )
    return {host: own for host, own in answers.all().items() if own}


def _await_busy(session: Session, project: ProjectPlan, busy: Busy, seconds: float) -> None:
    remote = project.bundle.remote
    session.each(busy, lambda host: remote.call(session, host, await_work, [*busy[host]], seconds)).all()


def _describe_stopped(session: Session, project: ProjectPlan) -> list[str]:
    """Return a line for each service that ran before a change, and runs nowhere after its failed way back."""
    with contextlib.suppress(OverweaveError):
        states = survey_project(session, project.name).values()
        ran = (name for name in sorted(project.started) if any(s.runs(name) for s in project.states.values()))
        return [f"{name} is stopped" for name in ran if not any(state.runs(name) for state in states)]
    return []


def _decide_undo(
    session: Session,
    failed: Change,
    project: ProjectPlan,
    arrived: Collection[str],
    refused: Mapping[str, str],
    busy: Collection[str] = (),
) -> Undoing:
    """Ask the hosts what a project and the files of its services are like now, and return the way back."""
    states = revise_health(session, project.name, survey_project(session, project.name), project.members)
    unfinished, remote = find_history(states)["unfinished"], project.bundle.remote
    hosts = [host for host, state in states.items() if state.record["started"].keys() & unfinished]
    comparisons = session.each(hosts, lambda host: remote.call(session, host, compare_censuses, unfinished))
    return for_undo(failed, project, states, arrived, comparisons.all(), refused, busy)


def _find_troubles(session: Session, project: ProjectPlan, services: Collection[str]) -> list[Trouble]:
    """Look at the containers that a way back has given some services."""
    former = _list_former_ids(project)
    answers = session.each(
        [host for host, state in project.states.items() if services and state.machine],
        lambda host: project.bundle.remote.call(session, host, describe_troubles, [*services], former),
    )
    return sorted(
        Trouble(name, host, text) for host, own in answers.all().items() for name, text in own.items()
    )


def _undo_project(
    decide: Callable[[Mapping[str, str]], Undoing],
    undo: Undo,
    find_troubles: Callable[[Collection[str]], Sequence[Trouble]],
) -> Sequence[str]:
    """Take the way back, and return its lines. If a service with data turns out to have none, the other
    services still go back."""
    undoing = decide({})
    while undoing.change:
        try:
            return undoing.describe_result(undo(undoing.change), find_troubles(undoing.back))
        except (ConnectionProblem, Interrupted):
            raise
        except OverweaveError as e:
            if not (tried := {*undoing.returning}):
                raise
            why = f"its way back is refused: {e.headline}"
            # Otherwise, a host may have found that a service has changed a file while it stopped.
            undoing = decide(dict.fromkeys(tried, why) if isinstance(e, Refused) else {})
            if not {*undoing.returning} < tried:
                raise
    return undoing.lines
