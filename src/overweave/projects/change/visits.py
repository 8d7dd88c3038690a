"""What a release adds to the visits around a change: a record of the sites that answer, and its own failure
if it breaks a listed visit."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from typing import Any

from overweave.agent.model.placement import Placement, RecordFields, VisitSettings
from overweave.agent.project.base.records import update_record
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.projects.check.visits_around import VisitsAround
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.releases.steps import EndRelease
from overweave.projects.steps.base import ProjectStep
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.survey.facts import States, find_placement, survey_fleet
from overweave.projects.survey.remote import RemoteProject
from overweave.projects.visits.advice import Trouble
from overweave.projects.visits.memory import list_passing, remember_after, remember_before
from overweave.projects.visits.rounds import (
    SiteCheck,
)
from overweave.projects.visits.settings import merge_for_start
from overweave.remote.steps import Plan, Stage, Step
from overweave.remote.steps.context import StepContext

Rows = list[list[Any]]


@frozen
class RequireListedVisits(ProjectStep):
    """Fail a release while it is still unfinished, so that it is undone."""

    require: Callable[[], None] = field(repr=False)

    def __str__(self) -> str:
        return f"make the listed visits before the release of {self.project.name} counts"

    def run(self, context: StepContext) -> None:
        self.require()


def visit_and_record(
    session: Session, visits: VisitsAround, projects: Sequence[ProjectPlan]
) -> dict[str, Rows]:
    """Visit all sites before a change, and record those that answer. Return each project's record."""
    settings = {
        project.name: merge_for_start(find_placement(project.states)["visits"], _find_settings(project))
        for project in projects
    }
    if all(found["is_off"] for found in settings.values()):
        return {}
    hosts = [host for host, state in projects[0].states.items() if state.machine]
    networks = {name for project in projects for name in project.bundle.summary.network_names.values()}
    visits.visit_before(session, hosts, networks, settings)
    passing = list_passing(visits.before, time.time())
    answered = {project.name: remember_before(project.states, passing) for project in projects}
    for project in projects:
        _write_answered(session, project.name, project.states, answered[project.name])
    return answered


def record_answers(check: SiteCheck, projects: Sequence[ProjectPlan]) -> None:
    """Record which sites have answered at the end of a change, and which ones it has broken."""
    if check.visits.keys() != {*check.session.fleet.names}:
        return
    for project in projects:
        if states := check.projects.get(project.name):
            rows = remember_after(project.name, states, check.visits, project.started, time.time())
            _write_answered(check.session, project.name, states, rows)


def _write_answered(session: Session, project: str, states: States, rows: Rows) -> None:
    hosts = [host for host, s in states.items() if s.has_record and s.record["answered"] != rows]
    fields = RecordFields(answered=rows)
    session.each(hosts, lambda h: RemoteProject(project).call(session, h, update_record, fields)).all()


def add_answered(plan: Plan, answered: Mapping[str, Rows]) -> Plan:
    """Return a plan in which new records get the sites that have answered."""

    def complete(step: Step) -> Step:
        if isinstance(step, RecordPlacement) and (rows := answered.get(step.project.name)):
            return replace(step, fields=step.fields | {"answered": rows})
        return step

    return Plan(tuple(replace(stage, steps=tuple(map(complete, stage.steps))) for stage in plan.stages))


def add_listed_visits(
    session: Session, visits: VisitsAround, plan: Plan, projects: Sequence[ProjectPlan]
) -> Plan:
    """Return a plan in which the listed visits precede the end of each release."""
    has_listed = any(visit.is_listed for own in visits.before.values() for visit in own)
    releasing = {project.name for project in projects if project.started and has_listed}
    require = partial(_require_listed, session, visits, projects)
    stages = []
    for stage in plan.stages:
        for end in (s for s in stage.steps if isinstance(s, EndRelease) and s.project.name in releasing):
            step = RequireListedVisits(end.host, "a release that fails one is undone", end.project, require)
            stages.append(Stage("visits", (step,)))
        stages.append(stage)
    return Plan(tuple(stages))


def prepare_site_check(session: Session, visits: VisitsAround, projects: Sequence[ProjectPlan]) -> SiteCheck:
    """Return the visits for the verdict on a change."""
    started = {(project.name, name) for project in projects for name in project.started}
    return visits.prepare_check(session, [project.name for project in projects], started)


def _require_listed(session: Session, visits: VisitsAround, projects: Sequence[ProjectPlan]) -> None:
    """Raise `OverweaveError` for a listed visit that the change has made worse. Going back would not cure any
    other, which only makes the verdict red."""
    check = prepare_site_check(session, visits, projects)
    if broken := check.await_listed():
        check.projects = survey_fleet(session)[0]
        raise _make_error(check, broken[0])


def _find_settings(project: ProjectPlan) -> VisitSettings:
    """Return the settings that a project has after its plan."""
    records = (step.fields for step in project.records.steps if isinstance(step, RecordPlacement))
    planned: list[Placement] = [fields["placement"] for fields in records if "placement" in fields]
    return (planned[0] if planned else find_placement(project.states))["visits"]


def _make_error(check: SiteCheck, trouble: Trouble) -> OverweaveError:
    (finding,) = check.explain_troubles([trouble])
    details = "".join(f"\n    {line}" for line in finding.log)
    return OverweaveError(
        finding.seen + (details and f":{details}"),
        host=trouble.host,
        hint="correct the release, or the visit in the inventory; if it only starts slowly, raise --timeout",
    )
