"""Restarts engines one after the other, with a proof after each. Two runbooks use this."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from invoke.exceptions import Exit
from rich.console import Group

from overweave.checks.proof.matrix import Matrix
from overweave.cli.execution.executor import FleetContext
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import EXIT_NOT_PROVEN, make_runbook_options
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.session import Progress, confirm
from overweave.cli.report import data, plan_text, text
from overweave.cli.report.serialise import build_json_report
from overweave.fleet.session import Session
from overweave.operations.engines import RestartEngines, Turns, UpgradeEngines, describe_turn
from overweave.operations.model import Outcome
from overweave.projects.daily.downtime import survey_answering_projects
from overweave.remote.steps import Plan

from .overlay import end_with


def restart_engines(
    c: FleetContext, inventory: str | None = None, *, yes: bool = False, dry_run: bool = False
) -> None:
    """Restart Docker on one host after the other. Raises `Exit` as soon as the connectivity test after a
    restart fails."""
    with start_run(c, make_runbook_options("rolling-engine-restart", inventory, yes, dry_run)) as run:
        survey = partial(survey_answering_projects, run.session)
        if restarted := perform_operation(run, RestartEngines(partial(_show_turn, run), survey=survey)):
            _report_turns(run, restarted)


def upgrade_engines(
    c: FleetContext,
    to: str,
    by: str,
    inventory: str | None = None,
    *,
    yes: bool = False,
    dry_run: bool = False,
) -> None:
    """Upgrade Docker to the version ``to`` on one host after the other, by running the shell command ``by``.

    Raises `Exit` if the connectivity test fails before the first host, or after any host.
    """
    with start_run(c, make_runbook_options("engine-upgrade", inventory, yes, dry_run)) as run:
        survey = partial(survey_answering_projects, run.session)
        if upgraded := perform_operation(
            run, UpgradeEngines(partial(_show_turn, run), to, by, survey=survey)
        ):
            if not upgraded.proposal.plan:
                run.print(f"nothing to do: all engines are Docker {to}")
            _report_turns(run, upgraded)


def _show_turn(run: TaskRun, host: str, matrix: Matrix) -> None:
    run.print(text.render_proof(matrix))
    if not matrix.failed:
        run.progress(host, f"its engine is back, and {outcome(matrix)}")


def _report_turns(run: TaskRun, ended: Outcome[Turns, Turns]) -> None:
    """Write the report of a rolling restart or upgrade. Raises `Exit` if its last proof has failed."""
    matrix = ended.proof
    values = data.applied_plan_to_json(ended.applied.plan, matrix, run.progress.seconds)
    run.show(Group(), build_json_report("engines", **values))
    if matrix is None or not matrix.failed:
        return
    if turns := ended.applied.result:
        raise _make_red_exit(turns[-1].steps[0].host)
    run.print(text.render_proof(matrix))
    end_with(matrix, run.progress)


def _make_red_exit(host: str) -> Exit:
    return Exit(f"overweave: not green after {host}: the other hosts were not touched", code=EXIT_NOT_PROVEN)


def show(plans: Iterable[Plan], session: Session) -> None:
    """Print the plans of a rolling engine restart or upgrade, for the runbooks of 0.1.0."""
    for plan in plans:
        text.console().print(plan_text.render_plan(plan, session.fleet.names))


def one_by_one(
    plans: Iterable[Plan],
    *,
    act: Callable[[Plan], object],
    proven: Callable[[], Matrix],
    progress: Progress,
    yes: bool,
) -> None:
    """Apply plans that each restart one host's Docker, with a proof after each, for the runbooks of 0.1.0.

    ``act`` applies a plan, and ``proven`` runs the test. Asks before each plan, unless ``yes``. Raises `Exit`
    at the first failed test.
    """
    for plan in plans:
        first = plan.steps[0]
        confirm(describe_turn(plan), yes=yes)
        act(plan)
        matrix = proven()
        text.console().print(text.render_proof(matrix))
        if matrix.failed:
            raise _make_red_exit(first.host)
        progress(first.host, f"its engine is back, and {outcome(matrix)}")


def outcome(matrix: Matrix) -> str:
    """Summarize a connectivity test's result as a clause for a progress message."""
    return f"the overlay is {matrix.summary}" if matrix.green else matrix.summary
