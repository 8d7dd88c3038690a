"""The steps of the runbooks for hosts that are no tasks: a reboot, and the check of a backup."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from overweave.checks.gather import await_engines
from overweave.core.command import query
from overweave.core.errors import Interrupted, OverweaveError, UsageError
from overweave.core.model import Host
from overweave.core.parallel import CancelFlag
from overweave.core.protocols import Wait
from overweave.core.waiting import SystemClock, wait_until
from overweave.fleet.session import connect
from overweave.operations.maintenance import Reboot, Recovery
from overweave.projects.backups import check
from overweave.projects.daily.downtime import survey_answering_projects
from overweave.remote.steps.maintenance import REBOOT_MARK

from .executor import FleetContext
from .operations import perform_operation, summarize_proposal
from .options import HOSTS, make_runbook_options
from .progress import Progress
from .runner import find_fleet_host, start_run

REJOIN_SECONDS = 180.0


def _require_host(c: FleetContext, inventory: str | None, name: str) -> Host:
    fleet, host = find_fleet_host(c, replace(HOSTS, inventory=inventory), name)
    if not host:
        raise UsageError(f"{name!r} is no host", hint=f"take one of {', '.join(fleet.names)}")
    return host


def _ask_host(c: FleetContext, inventory: str | None, name: str, *words: str) -> bool:
    """Return whether a host answers, and a read-only command succeeds there."""
    host = _require_host(c, inventory, name)
    fleet = find_fleet_host(c, replace(HOSTS, inventory=inventory), name)[0].only({host.name})
    try:
        with connect(fleet, c.config) as session:
            return session.hosts[host.name].ask(query(*words))[0].ok
    except Interrupted:
        raise
    except OverweaveError:
        return False


def is_host_up(c: FleetContext, host: str, inventory: str | None = None) -> bool:
    return _ask_host(c, inventory, host, "true")


def reboot_host(
    c: FleetContext,
    host: str,
    inventory: str | None = None,
    *,
    yes: bool = False,
    seconds: float = 900.0,
    risk_quorum: bool = False,
) -> Recovery:
    """Reboot a host, and wait until it is back in the fleet. Raises `DeadlineExceeded` after ``seconds``.

    The members on a drained host stop first. Give the result to `await_health`, which starts them again.
    """
    name = _require_host(c, inventory, host).name
    with start_run(c, make_runbook_options(c.task_name, inventory, yes, risk_quorum=risk_quorum)) as run:
        reboot = Reboot(name, partial(survey_answering_projects, run.session))
        outcome = perform_operation(run, reboot, partial(summarize_proposal, run))
    progress = Progress()
    with progress.follow_change():
        progress(name, Wait("waiting until it has rebooted"))
        wait_until(
            lambda: _ask_host(c, inventory, name, "sh", "-c", f"[ ! -e {REBOOT_MARK} ] && docker version"),
            what="the host is not back",
            seconds=seconds,
            clock=SystemClock(CancelFlag()),
            host=name,
            hint="look at its console, and bring it back",
            interval=2,
        )
    with start_run(c, replace(HOSTS, inventory=inventory)) as run:
        await_engines(run.session, REJOIN_SECONDS)
    return outcome.proposal.details if outcome else ()


def require_backup(file: str, command: str, *, skip_check: bool = False) -> None:
    """Raise `UsageError` unless a backup is whole, as far as its format tells, and there is a command that
    restores it."""
    check.require_backup(file, command, skip_check=skip_check, show=partial(Progress(), ""))
