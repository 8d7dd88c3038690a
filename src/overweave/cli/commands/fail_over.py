"""The steps of the runbook `fail-over`, which are no tasks of their own."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from overweave.cli.execution.changes import (
    CHANGE_OPTIONS,
    INSTRUCTIONS,
    perform_change,
    report_outcome,
    survey_releases,
)
from overweave.cli.execution.executor import FleetContext
from overweave.cli.execution.host_work import require_backup
from overweave.cli.execution.options import Options, exit_unless
from overweave.cli.execution.projects import Selection
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.projects.change.kinds import Survey, for_catching_up, for_fail_over
from overweave.projects.change.model import Instructions
from overweave.projects.planning.intent import Restore
from overweave.projects.survey.facts import survey_started_projects

NO_SELECTION = Selection(None, "", None)


def _make_options(c: FleetContext, inventory: str | None, *, yes: bool, risk_quorum: bool) -> Options:
    return replace(CHANGE_OPTIONS, task=c.task_name, inventory=inventory, yes=yes, risk_quorum=risk_quorum)


def _survey_service(run: TaskRun, service: str, selection: Selection) -> Survey:
    """Survey the projects that SERVICE or PROJECT/SERVICE may belong to."""
    selection = selection._replace(name=selection.name or service.rpartition("/")[0])
    names = selection.list_names(run.session.wanted)
    projects = survey_started_projects(run.session)
    meant = {name: states for name, states in projects.items() if name in names or not names}
    return survey_releases(run, meant, selection)


def restore_elsewhere(
    c: FleetContext,
    host: str,
    service: str,
    to: str,
    backup: str,
    command: str,
    *,
    selection: Selection = NO_SELECTION,
    instructions: Instructions = INSTRUCTIONS,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    skip_backup_check: bool = False,
    set_aside: str = "",
    risk_quorum: bool = False,
) -> None:
    """Shut a lost host out, and start its service on another. Nobody reaches the service until the shell
    ``command`` has restored the backup in it. ``set_aside`` is as the option of the runbook."""
    require_backup(backup, command, skip_check=skip_backup_check)
    options = replace(
        _make_options(c, inventory, yes=yes, risk_quorum=risk_quorum), dry_run=dry_run, skip_unreachable=True
    )
    with start_run(c, options) as run:
        restore = Restore(service, Path(backup), command, skip_backup_check, set_aside)
        change = for_fail_over(_survey_service(run, service, selection), host, to, restore, instructions)
        if not (outcome := perform_change(run, change)):
            return
        report_outcome(run, outcome, "fail-over", [change.result])
    exit_unless(outcome.applied.result.is_healthy)


def catch_up(
    c: FleetContext, inventory: str | None = None, *, yes: bool = False, risk_quorum: bool = False
) -> None:
    """Give the hosts that have missed changes the releases that the others run."""
    with start_run(c, _make_options(c, inventory, yes=yes, risk_quorum=risk_quorum)) as run:
        survey = survey_releases(run, survey_started_projects(run.session), NO_SELECTION)
        if not (outcome := perform_change(run, for_catching_up(survey, INSTRUCTIONS))):
            return
        report_outcome(run, outcome, "rollback")
    exit_unless(outcome.applied.result.is_healthy)
