"""The task that moves a fleet from a cluster store to a swarm."""

from __future__ import annotations

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.execution.conclusions import end_with
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import RESTARTING_NETWORK, Options, make_runbook_options
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import migration, text
from overweave.core.errors import UsageError
from overweave.core.model import CONSUL, SWARM
from overweave.operations.migrate.operation import FinishMigration, Migrate
from overweave.operations.migrate.run import Migration
from overweave.operations.model import Proposal

MOVED_MESSAGES = {
    SWARM: "all hosts are in the swarm, and the store still exists: `overweave migrate --finish` removes it, "
    "`overweave migrate --to consul` moves the hosts back",
    CONSUL: "all hosts use the store again, as before",
}
STORE_REMOVED_MESSAGE = "the store is removed; if the inventory says `backend: consul`, change it to swarm"


@cluster_task(
    section=Section.SWARM,
    help={
        "to": (
            "give swarm to migrate, or consul to roll the migration back, which is possible until you run "
            "--finish"
        ),
        "finish": "remove the Consul store, once all hosts are in the swarm",
        "yes": "don't ask before containers stop",
        "dry-run": "print what would be done on each host, and change nothing",
    },
)
def migrate(
    c: FleetContext, to: str = "", finish: bool = False, options: Options = RESTARTING_NETWORK
) -> None:
    """
    Move a fleet from Consul to a swarm, in place.

    First --to swarm, then --finish. Each host moves in turn: its engine restarts without the cluster flags
    and joins the swarm, which has all networks of the store with the same names and subnets. The host's
    containers join them with their aliases and addresses, and run again. Then all moved hosts are tested.

    Until the last host has moved, containers on moved hosts can't reach those on the others. If the run is
    interrupted, run the same command again. --to consul moves the hosts back, as long as the store exists;
    --finish removes it.

    Example: overweave migrate --to swarm -H host1,host2,host3
    """
    if finish == bool(to) or to not in ("", SWARM, CONSUL):
        raise UsageError(
            f"--to {to}: there is no such move" if to and not finish else "say either --to or --finish",
            hint=f"use --to {SWARM}, or --to {CONSUL} to roll back, or --finish",
        )
    with start_run(c, options) as run:
        if finish:
            _remove_store(run)
        else:
            _migrate_hosts(run, to)


def _migrate_hosts(run: TaskRun, target_backend: str) -> None:
    """Migrate the hosts one by one. Raises `Exit` if a proof fails, or a site is broken."""

    def render_turns(proposal: Proposal[Migration]) -> RenderableType:
        turns = proposal.details.turns
        return migration.render_migration_plan(proposal.findings, turns, run.session.fleet.names)

    outcome = perform_operation(
        run,
        Migrate(target_backend),
        render_turns,
        lambda proposal: migration.migration_plan_to_json(
            target_backend, proposal.findings, proposal.details.turns
        ),
    )
    if not outcome:
        return
    turns = outcome.proposal.details.turns
    matrix = outcome.proof
    parts: list[RenderableType] = [text.render_proof(matrix)] if matrix else []
    parts.append(Text(MOVED_MESSAGES[target_backend]) if turns else render_turns(outcome.proposal))
    run.show(Group(*parts), migration.migration_to_json(target_backend, turns, matrix, run.progress.seconds))
    if matrix is not None:
        end_with(matrix, run.progress)
    run.conclude_visits()


def _remove_store(run: TaskRun) -> None:
    """Finish a migration by removing the cluster store. Raises `Exit` if the proof then fails."""
    outcome = perform_operation(
        run,
        FinishMigration(),
        to_json=lambda proposal: migration.migration_end_to_json(proposal.plan, None, run.progress.seconds),
    )
    if not outcome:
        return
    values = migration.migration_end_to_json(outcome.applied.plan, outcome.proof, run.progress.seconds)
    if outcome.proof is None:
        run.show(run.render_plan(outcome.applied.plan), values)
        return
    run.show(Group(text.render_proof(outcome.proof), Text(STORE_REMOVED_MESSAGE)), values)
    end_with(outcome.proof, run.progress)
    run.conclude_visits()


def leave_store(
    c: FleetContext,
    inventory: str | None = None,
    *,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """Migrate all hosts from the cluster store to a swarm, and then remove the store. Raises `Exit` if a
    connectivity test fails."""
    options = make_runbook_options("leave-cluster-store", inventory, yes, dry_run, risk_quorum=risk_quorum)
    with start_run(c, options) as run:
        _migrate_hosts(run, SWARM)
        if dry_run:
            run.print("then the store goes, with all that it holds")
        else:
            _remove_store(run)
