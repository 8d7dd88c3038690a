"""Tasks that stop, start and restart a project's services across hosts."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from functools import partial

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import ROTATING, Options
from overweave.cli.execution.projects import PROJECT_HELP, UPDATE_HELP, Selection
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.running_projects import SERVICE_HELP, find_projects
from overweave.cli.execution.sections import Section
from overweave.cli.report import data as report_data
from overweave.cli.report.serialise import build_json_report
from overweave.core.errors import UsageError
from overweave.operations.model import Proposal
from overweave.operations.services import (
    ControlServices,
    StartProjectServices,
    StopProjectServices,
    SurveyProjects,
)

OPTIONS = ROTATING.plus("yes")
RESTART_OPTIONS = OPTIONS.plus("risk_quorum")
STOP_OPTIONS = RESTART_OPTIONS.plus("skip_unreachable")
HOLD_EXAMPLE = "overweave stop primary --skip-unreachable"
LISTS = ["compose", "env_file", "service"]
HELP = PROJECT_HELP | SERVICE_HELP | {"yes": "don't ask before all services of a project stop or restart"}
STOP_HELP = HELP | {
    "skip-unreachable": "also keep the named services down on the hosts that don't answer, which are shut "
    "out until `add-host` (swarm or routed)"
}
WAITING_HELP = HELP | {"timeout": UPDATE_HELP["timeout"]}


def _control_services(
    c: FleetContext,
    options: Options,
    selection: Selection,
    services: list[str] | None,
    make_operation: Callable[[SurveyProjects, tuple[str, ...]], ControlServices],
) -> None:
    named = tuple(services or ())
    with start_run(c, options, skip_unreachable=True) as task:
        operation = make_operation(partial(find_projects, task, selection, named, guesses=bool(named)), named)
        if not (outcome := perform_operation(task, operation, partial(_render_control, task))):
            return
        if not (plan := outcome.applied.plan):
            task.show(task.render_plan(plan), report_data.plan(plan))
            return
        changed = ", ".join(dict.fromkeys(stage.title for stage in plan.stages))
        applied = report_data.applied_plan_to_json(plan, None, task.progress.seconds)
        task.show(
            Text(f"{operation.participle} {changed}"),
            build_json_report(options.task, **applied, findings=outcome.findings),
        )


def _render_control(task: TaskRun, proposal: Proposal[None]) -> RenderableType:
    """Render the plan only for a dry run, or before a question."""
    return task.render_plan(proposal.plan) if task.session.is_dry_run or proposal.statement else Group()


def _hold_services(c: FleetContext, options: Options, selection: Selection, services: Sequence[str]) -> None:
    # Imported late: it needs all that removes a host.
    from overweave.operations.holding import HoldServices
    from overweave.projects.hosts.held import advise_on_ending_hold

    if not services:
        raise UsageError(
            "--skip-unreachable needs the services that must stay down", hint=f"as in `{HOLD_EXAMPLE}`"
        )
    with start_run(c, options) as task:
        stopping = StopProjectServices(partial(find_projects, task, selection, services), tuple(services))
        if not (outcome := perform_operation(task, HoldServices(stopping))):
            return
        holding = outcome.proposal.details
        task.comebacks.update({host: shlex.join(("overweave", "add-host", host)) for host in holding.lost})
        lines = [
            f"{name} is held; {advise_on_ending_hold(project, [name])}"
            for project, names in holding.services.items()
            for name in names
        ]
        applied = report_data.applied_plan_to_json(outcome.applied.plan, None, task.progress.seconds)
        task.show(
            Text("\n".join((f"stopped {', '.join(services)}", *lines))),
            build_json_report(options.task, **applied, findings=outcome.findings, held=holding.services),
        )


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=STOP_HELP)
def stop(
    c: FleetContext,
    options: Options = STOP_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
) -> None:
    """
    Stop a project's services on all hosts.

    Their containers stay, and `check` reports them until `start` or `up` starts them again.

    With --skip-unreachable, a service of a lost host is held: it does not serve when that returns, and only
    `up SERVICE` starts it again. That is for an old primary, whose standby you promote.

    Example: overweave stop worker
    """
    selection = Selection(compose, project, env_file)
    if options.skip_unreachable:
        _hold_services(c, options, selection, service or ())
    else:
        _control_services(c, options, selection, service, StopProjectServices)


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=WAITING_HELP)
def start(
    c: FleetContext,
    options: Options = OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    timeout: float | None = None,
) -> None:
    """
    Start a project's stopped containers, and wait for them.

    It starts no dependency, and no container that differs from the running release.

    Example: overweave start worker
    """
    selection = Selection(compose, project, env_file)
    _control_services(c, options, selection, service, partial(StartProjectServices, timeout=timeout))


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=WAITING_HELP)
def restart(
    c: FleetContext,
    options: Options = RESTART_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    timeout: float | None = None,
) -> None:
    """
    Restart a project's containers, host by host.

    They keep their settings. `up --force-recreate` replaces them, where it can without downtime. The members
    of a set take turns, and none stops while another is away.

    Example: overweave restart web
    """
    selection = Selection(compose, project, env_file)
    _control_services(
        c, options, selection, service, partial(StartProjectServices, restarts=True, timeout=timeout)
    )
