"""Runs `stop`, `start` and `restart`, and reports them."""

from __future__ import annotations

import shlex
from functools import partial

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.report import data as report_data
from overweave.cli.report.serialise import build_json_report
from overweave.operations.model import Proposal
from overweave.operations.services import ControlServices, StartProjectServices, StopProjectServices

from .operations import perform_operation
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
    if not (outcome := perform_operation(run, operation, partial(_render_control, run))):
        return
    if not (plan := outcome.applied.plan):
        run.show(run.render_plan(plan), report_data.plan(plan))
        return
    changed = ", ".join(dict.fromkeys(stage.title for stage in plan.stages))
    applied = report_data.applied_plan_to_json(plan, None, run.progress.seconds)
    run.show(
        Text(f"{operation.participle} {changed}"),
        build_json_report(run.options.task, **applied, findings=outcome.findings),
    )


def _render_control(run: TaskRun, proposal: Proposal[None]) -> RenderableType:
    """Render the plan only for a dry run, or before a question."""
    return run.render_plan(proposal.plan) if run.session.is_dry_run or proposal.statement else Group()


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
