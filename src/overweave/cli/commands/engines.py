"""Restarts engines one after the other, with a proof after each. Two runbooks use this."""

from __future__ import annotations

from functools import partial

from invoke.exceptions import Exit
from rich.console import Group

from overweave.checks.proof.matrix import Matrix
from overweave.cli.execution.conclusions import end_with
from overweave.cli.execution.executor import FleetContext
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import EXIT_NOT_PROVEN, make_runbook_options
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.report import data, text
from overweave.cli.report.serialise import build_json_report
from overweave.operations.engines import RestartEngines, Turns, UpgradeEngines
from overweave.operations.model import Outcome
from overweave.projects.daily.downtime import survey_answering_projects


def restart_engines(
    c: FleetContext,
    inventory: str | None = None,
    *,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """Restart Docker on one host after the other. Raises `Exit` as soon as the connectivity test after a
    restart fails."""
    options = make_runbook_options("rolling-engine-restart", inventory, yes, dry_run, risk_quorum=risk_quorum)
    with start_run(c, options) as run:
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
    risk_quorum: bool = False,
) -> None:
    """Upgrade Docker to the version ``to`` on one host after the other, by running the shell command ``by``.

    Raises `Exit` if the connectivity test fails before the first host, or after any host.
    """
    options = make_runbook_options("engine-upgrade", inventory, yes, dry_run, risk_quorum=risk_quorum)
    with start_run(c, options) as run:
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
        verdict = f"the overlay is {matrix.summary}" if matrix.green else matrix.summary
        run.progress(host, f"its engine is back, and {verdict}")


def _report_turns(run: TaskRun, ended: Outcome[Turns, Turns]) -> None:
    """Write the report of a rolling restart or upgrade. Raises `Exit` if its last proof has failed."""
    matrix = ended.proof
    values = data.applied_plan_to_json(ended.applied.plan, matrix, run.progress.seconds)
    run.show(Group(), build_json_report("engines", **values))
    if matrix is None or not matrix.failed:
        return
    if turns := ended.applied.result:
        host = turns[-1].steps[0].host
        raise Exit(
            f"overweave: not green after {host}: the other hosts were not touched", code=EXIT_NOT_PROVEN
        )
    run.print(text.render_proof(matrix))
    end_with(matrix, run.progress)
