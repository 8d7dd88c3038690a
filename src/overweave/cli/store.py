"""Tasks for the store: status, backup, restore and rebuild."""

from __future__ import annotations

from pathlib import Path

from invoke.exceptions import Exit
from rich.console import Group
from rich.text import Text

from overweave.backends.cluster_store import store_facts
from overweave.backends.cluster_store.backup import on_hosts, restore, save
from overweave.backends.cluster_store.backup.file import beside_the_logs, may_write, read_backup, write_backup
from overweave.backends.cluster_store.backup.format import Backup
from overweave.backends.cluster_store.gather import gather_for_store
from overweave.backends.cluster_store.rebuild.run import make_rebuild, write_lost_records
from overweave.cli.report import data, store_data, store_text, text
from overweave.overlay import changes
from overweave.overlay.doctor.fault import Checkup
from overweave.overlay.session import Session
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from .doctor import UNHEALTHY
from .executor import FleetContext, Section, cluster_task
from .options import HOSTS, LOCKED_HOSTS, NOT_PROVEN, OptionGroup
from .runner import start
from .session import open_session, show

NOTHING = "nothing to do: the store has the records of all overlays in use"


@cluster_task(
    name="store-rebuild", section=Section.STORE, help={"yes": "don't ask before the store is written to"}
)
def store_rebuild(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Write lost records of the store from what the hosts know.

    For a store that lost its data, or has older data than what is running, without a backup at hand. Networks
    keep their ids and VNIs, containers their addresses and connections. No engine and no container restarts.
    Writes only what is missing, and overwrites nothing.

    Example: fab store-rebuild -H host1,host2 --dry-run
    """
    with start(c, "store-rebuild", hosts, dry_run, yes, json) as run:
        session, progress = run.session, run.progress
        if dry_run:
            plan, _ = make_rebuild(session)
            show(run.text_of(plan) if plan else Text(NOTHING), data.plan(plan), json)
            return

        def ask(plan: Plan) -> bool:
            return run.ask(run.text_of(plan), "This will be written to the store.")

        result = write_lost_records(session, changes.world(session), ask)
        if not result.plan:
            show(Text(NOTHING), data.rebuilt(result.plan, progress.seconds), json)
            return
        progress("", "the store has all its records again")
        matrix = changes.proven(session, result.facts) if _is_there(result.facts) else None
        report_data = data.rebuilt(result.plan, progress.seconds, matrix)
        if matrix is None:
            show(
                Text(f"network {session.fleet.network.name} is not among them: not proven"), report_data, json
            )
            return
        show(text.proof(matrix), report_data, json)
        if matrix.failed:
            raise Exit(code=NOT_PROVEN)


def _is_there(facts: FleetFacts) -> bool:
    engines = [host.engine for host in facts.hosts.values()]
    return all(isinstance(engine, Engine) and engine.network(facts.fleet.network.name) for engine in engines)


@cluster_task(name="store-status", section=Section.STORE, only_looks=True)
def store_status(
    c: FleetContext,
    hosts: OptionGroup = HOSTS,
    json: str | None = None,
) -> None:
    """
    Show the store: servers, leader, engines, networks.

    Exit code 1 if something is wrong: no leader, a server that is missing or does not vote, an even number of
    voters, an engine without a session (in etcd, without its key).

    Example: fab store-status -H host1,host2
    """
    with open_session(c, **hosts, goes_on=True) as session:
        state = session.look(lambda: store_facts.status(session))
        show(store_text.state(state), store_data.state(state), json, session.not_asked)
        if not state.healthy:
            raise Exit(code=UNHEALTHY)


@cluster_task(
    name="store-backup",
    section=Section.STORE,
    help={"file": "the file to write; an existing one is not replaced", "force": "replace an existing file"},
    positional=["file"],
)
def store_backup(
    c: FleetContext,
    file: str,
    hosts: OptionGroup = HOSTS,
    force: bool = False,
    json: str | None = None,
) -> None:
    """
    Back up the store into a file on this machine.

    The file is a plain tar. It holds backup.json, which lists the networks, and the data: snapshot.tgz, a
    Consul snapshot with verified checksums, or keys.json, what engines keep in an etcd. `fab store-restore
    FILE` restores it. Changes nothing on the hosts.

    Example: fab store-backup store.tar -H host1,host2
    """
    path = Path(file)
    may_write(path, replace=force)
    with open_session(c, **hosts, goes_on=True) as session:
        saved = session.look(lambda: _saved(session))
        write_backup(path, saved)
        report_data = store_data.backup(saved.about, file)
        show(store_text.backup(saved.about, file), report_data, json, session.not_asked)


def _saved(session: Session) -> Backup:
    gather_for_store(session)
    return save.save(session)


@cluster_task(name="store-backups", section=Section.STORE, only_looks=True)
def store_backups(
    c: FleetContext,
    hosts: OptionGroup = HOSTS,
    json: str | None = None,
) -> None:
    """
    List the backups that hosts made by themselves.

    Hosts with a server of the store make one a day and keep seven, unless the inventory says otherwise
    (store: backup:). The newest is first. `fab store-restore HOST:NAME` restores one.

    Example: fab store-backups -H host1,host2
    """
    with open_session(c, **hosts, goes_on=True) as session:
        backups = session.look(lambda: on_hosts.list_backups(session))
        folder = session.fleet.store.backup.folder
        show(
            store_text.backups(backups, folder), store_data.backups(backups, folder), json, session.not_asked
        )


@cluster_task(
    name="store-restore",
    section=Section.STORE,
    help={
        "file": "a file that store-backup wrote, a Consul snapshot, or HOST:NAME as store-backups lists it",
        "yes": "don't ask",
        "force": "also if unused networks would be lost, or the backup is of other hosts",
    },
    positional=["file"],
)
def store_restore(
    c: FleetContext,
    file: str,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    yes: bool = False,
    force: bool = False,
    json: str | None = None,
) -> None:
    """
    Restore the store from a backup.

    FILE is a file that `fab store-backup` wrote, or HOST:NAME or HOST:newest for one that a host made. If the
    store is gone with its data, starts an empty one. Refuses if running containers would collide with the
    backup. Backs up the current store onto this machine first. No engine restarts, and no container stops.
    Repairs what joined or left since the backup, as far as that needs no restart, and tests all pairs. Exit
    code 1 if something is left.

    Example: fab store-restore store.tar -H host1,host2 --dry-run
    """
    place = on_hosts.place(file)
    read = None if place else read_backup(Path(file))
    with start(c, "store-restore", hosts, dry_run, yes, json) as run:
        session, progress = run.session, run.progress
        backup = read or on_hosts.get(session, *place or ("", ""))
        findings, plan = restore.make_restore(session, backup, force=force)
        shown = Group(store_text.backup(backup.about, file), *text.findings(findings), run.text_of(plan))
        if dry_run:
            show(shown, store_data.restore_plan(backup.about, file, findings, plan), json)
            return
        run.ask(shown, f"This replaces all data of the store by the backup {backup.about.summary}.")

        def keep(before: Backup) -> Path:
            path = beside_the_logs(before.about.made)
            write_backup(path, before)
            return path

        def show_repair(checked: Checkup, repair: Plan) -> None:
            run.ask(Group(text.checkup(checked), run.text_of(repair)))

        result = restore.put_back(session, plan, keep, show_repair)
        seconds = progress.seconds
        report = Group(
            text.checkup(result.repair.after),
            text.proof(result.matrix),
            store_text.restored(result.before, seconds),
        )
        repair = result.repair
        values = store_data.restored(
            backup.about,
            file,
            None if result.before is None else str(result.before),
            result.plan,
            data.repair(repair.before, repair.plan, repair.done, repair.after, repair.after.seconds),
            result.matrix,
            healthy=result.whole,
            seconds=seconds,
        )
        show(report, values, json)
        progress("", "restored, and proven" if result.whole else "restored, but something is still wrong")
        if not result.whole:
            raise Exit(code=UNHEALTHY)
