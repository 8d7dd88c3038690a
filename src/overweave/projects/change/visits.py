"""Visits before and after a change, and fails a release that breaks a listed visit."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import field, replace
from typing import Any

from overweave.agent.model.placement import Placement, RecordFields, VisitSettings
from overweave.agent.model.visits import VisitOrder
from overweave.agent.project.base.records import update_record
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.releases.steps import EndRelease
from overweave.projects.steps.base import ProjectStep
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.survey.facts import States, find_placement, survey_fleet
from overweave.projects.survey.remote import RemoteProject
from overweave.projects.visits.advice import Trouble
from overweave.projects.visits.memory import Visits, list_passing, remember_after, remember_before
from overweave.projects.visits.rounds import (
    SiteCheck,
    choose_patience,
    order_second_visits,
    read_entries,
    spare_projects,
    visit_hosts,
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


class ChangeVisits:
    """The visits of one change, which waits for sites as its ``timeout`` says. If it ``fails_release``, a
    listed visit that it breaks raises an error."""

    def __init__(self, session: Session, timeout: float | None, *, fails_release: bool) -> None:
        self._session, self._fails_release = session, fails_release
        self._seconds = choose_patience(timeout)
        self._order = VisitOrder()
        self._before: Visits = {}
        self._answered: dict[str, Rows] = {}

    def visit_before(self, projects: Sequence[ProjectPlan]) -> None:
        """Visit all projects' sites, and record those that answer. Only the first call does anything."""
        settings = {
            project.name: merge_for_start(find_placement(project.states)["visits"], _find_settings(project))
            for project in projects
        }
        if self._order or all(found["is_off"] for found in settings.values()):
            return
        self._order = VisitOrder(
            networks=sorted({n for p in projects for n in p.bundle.summary.network_names.values()}),
            settings=settings | spare_projects(read_entries(self._session, only_unvisited=True)),
            is_patient=True,
        )
        hosts = [host for host, state in projects[0].states.items() if state.machine]
        self._session.progress("", Activity("visiting the sites before the change"))
        self._before = visit_hosts(self._session, hosts, self._order)
        passing = list_passing(self._before, time.time())
        for project in projects:
            self._answered[project.name] = remember_before(project.states, passing)
            self._write_answered(project.name, project.states, self._answered[project.name])

    def _write_answered(self, project: str, states: States, rows: Rows) -> None:
        hosts = [host for host, s in states.items() if s.has_record and s.record["answered"] != rows]
        fields, session = RecordFields(answered=rows), self._session
        session.each(hosts, lambda h: RemoteProject(project).call(session, h, update_record, fields)).all()

    def complete_plan(self, plan: Plan, projects: Sequence[ProjectPlan]) -> Plan:
        """Return a plan in which new records get the sites that have answered, and the listed visits precede
        the end of each release."""
        has_listed = any(visit.is_listed for own in self._before.values() for visit in own)
        releasing = {p.name for p in projects if p.started and has_listed and self._fails_release}
        stages = []
        for stage in plan.stages:
            for end in (s for s in stage.steps if isinstance(s, EndRelease) and s.project.name in releasing):
                why = "a release that fails one is undone"
                step = RequireListedVisits(end.host, why, end.project, lambda: self._require_listed(projects))
                stages.append(Stage("visits", (step,)))
            stages.append(replace(stage, steps=tuple(map(self._add_answered, stage.steps))))
        return Plan(tuple(stages))

    def _add_answered(self, step: Step) -> Step:
        if isinstance(step, RecordPlacement) and (rows := self._answered.get(step.project.name)):
            return replace(step, fields=step.fields | {"answered": rows})
        return step

    def prepare_check(self, projects: Sequence[ProjectPlan]) -> SiteCheck:
        """Return the visits for the verdict on the change."""
        return SiteCheck(
            self._session,
            order_second_visits([project.name for project in projects], self._before, self._order),
            before=self._before,
            started={(project.name, name) for project in projects for name in project.started},
            seconds=self._seconds,
        )

    def _require_listed(self, projects: Sequence[ProjectPlan]) -> None:
        """Raise `OverweaveError` for a listed visit that the change has made worse. Going back would not cure
        any other, which only makes the verdict red."""
        check = self.prepare_check(projects)
        if broken := check.await_listed():
            check.projects = survey_fleet(self._session)[0]
            raise _make_error(check, broken[0])

    def record_answers(self, check: SiteCheck, projects: Sequence[ProjectPlan]) -> None:
        """Record which sites have answered at the end of the change, and which ones it has broken."""
        if check.visits.keys() != {*self._session.fleet.names}:
            return
        for project in projects:
            if states := check.projects.get(project.name):
                rows = remember_after(project.name, states, check.visits, project.started, time.time())
                self._write_answered(project.name, states, rows)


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
