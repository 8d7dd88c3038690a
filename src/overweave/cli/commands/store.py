"""Tasks for the store: status, backup, restore and rebuild."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from rich.console import Group, RenderableType

from overweave.backends.cluster_store import store_facts
from overweave.backends.cluster_store.backup import on_hosts, save
from overweave.backends.cluster_store.backup.file import (
    check_backup_writable,
    read_backup,
    write_automatic_backup,
    write_backup,
)
from overweave.backends.cluster_store.backup.format import Backup
from overweave.backends.cluster_store.backup.restore import RestoreResult
from overweave.backends.cluster_store.gather import gather_for_store
from overweave.checks.proof.matrix import Matrix
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation, render_proposal
from overweave.cli.execution.options import READING, RESTARTING, Options, exit_unless
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import data, findings_text, store_data, store_text, text
from overweave.fleet.fault import Checkup
from overweave.fleet.session import Session
from overweave.operations.model import Proposal
from overweave.operations.store import RebuildStore, RestoreStore
from overweave.remote.steps import Plan

NOTHING_TO_REBUILD = "nothing to do: the store has the records of all overlays in use"


@cluster_task(section=Section.STORE, help={"yes": "don't ask before the store is written to"})
def store_rebuild(c: FleetContext, options: Options = RESTARTING) -> None:
    """
    Write lost records of the store from what the hosts know.

    For a store that lost its data, or has older data than what is running, without a backup at hand. Networks
    keep their ids and VNIs, containers their addresses and connections. No engine and no container restarts.
    Writes only what is missing, and overwrites nothing.

    Example: overweave store-rebuild -H host1,host2 --dry-run
    """
    with start_run(c, options) as run:

        def render(proposal: Proposal[None]) -> RenderableType:
            return run.render_plan(proposal.plan) if proposal.plan else NOTHING_TO_REBUILD

        if not (outcome := perform_operation(run, RebuildStore(), render)):
            return
        written = outcome.applied.plan
        matrix = outcome.proof
        values = data.store_rebuild_to_json(written, run.progress.seconds, matrix)
        if not written:
            run.show(NOTHING_TO_REBUILD, values)
            return
        unproven = f"network {run.session.fleet.network.name} is not among them: not proven"
        run.show(text.render_proof(matrix) if matrix else unproven, values)
        exit_unless(not (matrix and matrix.failed))


@cluster_task(section=Section.STORE, read_only=True)
def store_status(c: FleetContext, options: Options = READING) -> None:
    """
    Show the store: servers, leader, engines, networks.

    Exit code 1 if something is wrong: no leader, a server that is missing or does not vote, an even number of
    voters, an engine without a session (in etcd, without its key), a certificate that expires within 30 days.

    Example: overweave store-status -H host1,host2
    """
    with start_run(c, options, skip_unreachable=True) as run:
        state = run.gather(store_facts.gather_store_state)
        run.show(store_text.state(state), store_data.store_status_to_json(state))
        exit_unless(state.healthy)


@cluster_task(
    section=Section.STORE,
    help={
        "file": "the backup file to write; by default, an existing file is not replaced",
        "force": "replace an existing file",
    },
)
def store_backup(c: FleetContext, file: str, options: Options = READING, force: bool = False) -> None:
    """
    Back up the store into a file on this machine.

    The file is a plain tar. It holds backup.json, which lists the networks, and the data: snapshot.tgz, a
    Consul snapshot with verified checksums, or keys.json, what engines keep in an etcd. `overweave
    store-restore FILE` restores it. Changes nothing on the hosts.

    Example: overweave store-backup store.tar -H host1,host2
    """

    def back_up(session: Session) -> Backup:
        """Inspect the hosts, and take a backup of their cluster store."""
        gather_for_store(session)
        return save.take_store_backup(session)

    check_backup_writable(Path(file), replace=force)
    with start_run(c, options, skip_unreachable=True) as run:
        saved = run.gather(back_up)
        write_backup(Path(file), saved)
        run.show(store_text.render_backup(saved.about, file), store_data.backup_to_json(saved.about, file))


@cluster_task(section=Section.STORE, read_only=True)
def store_backups(c: FleetContext, options: Options = READING) -> None:
    """
    List the backups that hosts made by themselves.

    Hosts with a server of the store make one a day and keep seven, unless the inventory says otherwise
    (store: backup:). The newest is first. `overweave store-restore HOST:NAME` restores one.

    Example: overweave store-backups -H host1,host2
    """
    with start_run(c, options, skip_unreachable=True) as run:
        backups = run.gather(on_hosts.list_backups)
        folder = run.session.fleet.store.backup.folder
        run.show(
            store_text.render_backup_list(backups, folder), store_data.backup_list_to_json(backups, folder)
        )


@cluster_task(
    section=Section.STORE,
    help={
        "file": (
            "the backup to restore: a file from store-backup, a Consul snapshot, or a host's automatic "
            "backup, written HOST:NAME as store-backups lists it"
        ),
        "force": ("restore even if unused networks would be lost, or if the backup comes from other hosts"),
    },
)
def store_restore(c: FleetContext, file: str, options: Options = RESTARTING, force: bool = False) -> None:
    """
    Restore the store from a backup.

    FILE is a file that `overweave store-backup` wrote, or HOST:NAME or HOST:newest for one that a host made.
    If the store is gone with its data, starts an empty one. Refuses if running containers would collide with
    the backup. Backs up the current store onto this machine first. No engine restarts, and no container
    stops. Repairs what joined or left since the backup, as far as that needs no restart, and tests all pairs.
    Exit code 1 if something is left.

    Example: overweave store-restore store.tar -H host1,host2 --dry-run
    """
    remote_backup = on_hosts.parse_backup_location(file)
    local_backup = None if remote_backup else read_backup(Path(file))
    with start_run(c, options) as run:
        backup = local_backup or on_hosts.fetch_host_backup(run.session, *remote_backup or ("", ""))
        heading = store_text.render_backup(backup.about, file)
        outcome = perform_operation(
            run,
            RestoreStore(backup, write_automatic_backup, partial(_show_repair, run), force),
            lambda proposal: Group(heading, render_proposal(run, proposal)),
            lambda proposal: store_data.restore_plan_to_json(
                backup.about, file, proposal.findings, proposal.plan
            ),
        )
        if outcome and outcome.proof:
            _report_restore(run, backup, file, outcome.applied.result, outcome.proof)


def _show_repair(run: TaskRun, checked: Checkup, repair: Plan) -> None:
    """Print the faults found after a restore, and the plan that repairs them."""
    run.print(Group(findings_text.render_checkup(checked), run.render_plan(repair)))


def _report_restore(run: TaskRun, backup: Backup, file: str, result: RestoreResult, proof: Matrix) -> None:
    """Show what a restore has left, and its proof. Raises `Exit` if something is wrong."""
    seconds = run.progress.seconds
    restored = store_text.render_restore_result(result.before, seconds)
    report = Group(findings_text.render_checkup(result.repair.after), text.render_proof(proof), restored)
    values = store_data.restore_result_to_json(backup.about, file, result, proof, seconds)
    run.show(report, values)
    run.progress(
        "", "restored, and proven" if values["healthy"] else "restored, but something is still wrong"
    )
    exit_unless(values["healthy"])
