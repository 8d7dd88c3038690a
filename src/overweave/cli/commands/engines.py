"""Restarts engines one after the other, with a proof after each. Two runbooks use this."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from invoke.exceptions import Exit

from overweave.cli.execution.executor import FleetContext
from overweave.cli.execution.options import EXIT_NOT_PROVEN, make_runbook_options
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.session import Progress, confirm
from overweave.cli.report import plan_text, text
from overweave.core.findings import Severity
from overweave.overlay import changes
from overweave.overlay.engines import rolling_restart
from overweave.overlay.gather import gather_facts
from overweave.overlay.gather_details import gather_machines
from overweave.overlay.preflight import advisories
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.remote.apply.run import apply
from overweave.remote.steps import Plan

from .overlay import end_with


def restart_engines(
    c: FleetContext, inventory: str | None = None, *, yes: bool = False, dry_run: bool = False
) -> None:
    """Restart Docker on one host after the other. Raises `Exit` as soon as the connectivity test after a
    restart fails."""
    with start_run(c, make_runbook_options("rolling-engine-restart", inventory, yes, dry_run)) as run:
        _apply_in_turn(run, rolling_restart.make_rolling_restart(run.session, gather_facts(run.session)))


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
        session = run.session
        facts = gather_facts(session)
        plans = rolling_restart.make_rolling_upgrade(session, facts, by, to)
        if not plans:
            run.print(f"nothing to do: all engines are Docker {to}")
            return
        advisory_findings = advisories.check_upgrade_advisories(
            replace(facts, machines=gather_machines(session, facts)), to
        )
        for finding in advisory_findings:
            run.print(finding.line)
        if not dry_run:
            if any(finding.severity is not Severity.NOTE for finding in advisory_findings):
                confirm(f"Docker {to} brings the changes and faults above.", yes=yes)
            if (matrix := changes.proven(session, facts)).failed:
                run.print(text.render_proof(matrix))
                end_with(matrix, run.progress)
        _apply_in_turn(run, plans)


def _apply_in_turn(run: TaskRun, plans: Iterable[Plan]) -> None:
    """Apply the per-host plans one at a time with a connectivity test after each; in a dry run, only print
    them."""
    if run.options.dry_run:
        show(plans, run.session)
        return
    one_by_one(
        plans,
        act=lambda plan: apply(plan, changes.step_context(run.session)),
        proven=lambda: changes.proven(run.session, gather_facts(run.session)),
        progress=run.progress,
        yes=run.options.yes,
    )


def show(plans: Iterable[Plan], session: Session) -> None:
    """Print the plans of a rolling engine restart or upgrade without applying them."""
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
    """Apply plans that each restart one host's Docker, and test connectivity after each.

    ``act`` applies a plan, and ``proven`` runs the test. Asks before each plan, unless ``yes``. Raises `Exit`
    at the first failed test.
    """
    for plan in plans:
        first = plan.steps[0]
        confirm(f"Next, on {first.host}: {first}.", yes=yes)
        act(plan)
        matrix = proven()
        text.console().print(text.render_proof(matrix))
        if matrix.failed:
            raise Exit(
                f"overweave: not green after {first.host}: the other hosts were not touched",
                code=EXIT_NOT_PROVEN,
            )
        progress(first.host, f"its engine is back, and {outcome(matrix)}")


def outcome(matrix: Matrix) -> str:
    """Summarize a connectivity test's result as a clause for a progress message."""
    return f"the overlay is {matrix.summary}" if matrix.green else matrix.summary


def end_recovery(run: TaskRun, subject: str, matrix: Matrix) -> None:
    """Show the connectivity test that follows a quorum recovery; ``subject`` is "store" or "swarm". Raises
    `Exit` if the test failed."""
    run.print(text.render_proof(matrix))
    if matrix.failed:
        raise Exit(f"overweave: the {subject} is back, and the overlay is not green", code=EXIT_NOT_PROVEN)
    run.progress("", f"the {subject} is back, and {outcome(matrix)}")
