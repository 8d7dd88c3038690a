"""Runs `stop`, `start` and `restart`, and reports them."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from functools import partial

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.report import data as report_data
from overweave.cli.report.holds import (
    ended_holds_to_json,
    outlook_to_json,
    render_ended_holds,
    render_outlook,
)
from overweave.cli.report.serialise import build_json_report
from overweave.operations.model import Proposal
from overweave.operations.services import ControlServices, StartProjectServices, StopProjectServices
from overweave.projects.daily.holds import foresee_restarts
from overweave.projects.planning.holds import HoldOutlook

from .holds import list_ended_holds, report_holds_on_failure
from .operations import perform_operation, proposal_to_json
from .projects import Selection
from .runner import TaskRun
from .running_projects import find_projects


def stop_services(run: TaskRun, selection: Selection, services: tuple[str, ...]) -> None:
    survey = partial(find_projects, run, selection, services, guesses=bool(services))
    _control_services(run, StopProjectServices(survey, services))


def start_services(
    run: TaskRun,
    selection: Selection,
    services: tuple[str, ...],
    timeout: float | None,
    *,
    restarts: bool = False,
) -> None:
    survey = partial(find_projects, run, selection, services, guesses=bool(services))
    _control_services(run, StartProjectServices(survey, services, restarts=restarts, timeout=timeout))


def _control_services(run: TaskRun, operation: ControlServices) -> None:
    preview = _Preview(run)
    with report_holds_on_failure(run):
        outcome = perform_operation(run, operation, preview.render, preview.to_json)
    if not outcome:
        return
    if not (plan := outcome.applied.plan):
        run.show(run.render_plan(plan), report_data.plan(plan))
        return
    changed = ", ".join(dict.fromkeys(stage.title for stage in plan.stages))
    applied, holds = report_data.applied_plan_to_json(plan, None, run.progress.seconds), list_ended_holds(run)
    run.show(
        Group(*render_ended_holds(holds), Text(f"{operation.participle} {changed}")),
        build_json_report(
            run.options.task, **applied, findings=outcome.findings, holds=ended_holds_to_json(holds)
        ),
    )


class _Preview:
    """Shows a plan only for a dry run, or before a question. A restart's says whose callers wait."""

    def __init__(self, run: TaskRun) -> None:
        self._run = run
        self._outlooks: dict[str, HoldOutlook] = {}

    def render(self, proposal: Proposal[None]) -> RenderableType:
        if not (self._run.session.is_dry_run or proposal.statement):
            return Group()
        self._outlooks = foresee_restarts(self._run.session, proposal.plan)
        lines = (line for outlook in self._outlooks.values() for line in render_outlook(outlook))
        return Group(self._run.render_plan(proposal.plan), *lines)

    def to_json(self, proposal: Proposal[None]) -> Mapping[str, object]:
        """Return the report of the proposal that was rendered last."""
        projects = [{"project": name, "holds": outlook_to_json(own)} for name, own in self._outlooks.items()]
        return {**proposal_to_json(proposal), **({"placements": projects} if projects else {})}


def hold_services(run: TaskRun, selection: Selection, services: tuple[str, ...]) -> None:
    # Imported late: it needs all that removes a host.
    from overweave.operations.holding import HoldServices
    from overweave.projects.hosts.held import advise_on_ending_hold

    stopping = StopProjectServices(partial(find_projects, run, selection, services), services)
    if not (outcome := perform_operation(run, HoldServices(stopping))):
        return
    holding = outcome.proposal.details
    run.comebacks.update({host: shlex.join(("overweave", "add-host", host)) for host in holding.lost})
    lines = [
        f"{name} is held; {advise_on_ending_hold(project, [name])}"
        for project, names in holding.services.items()
        for name in names
    ]
    applied = report_data.applied_plan_to_json(outcome.applied.plan, None, run.progress.seconds)
    run.show(
        Text("\n".join((f"stopped {', '.join(services)}", *lines))),
        build_json_report(run.options.task, **applied, findings=outcome.findings, held=holding.services),
    )
