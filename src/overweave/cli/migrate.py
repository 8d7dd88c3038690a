"""The task that moves a fleet from a cluster store to a swarm."""

from __future__ import annotations

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.report import text
from overweave.core.errors import UsageError
from overweave.core.model import CONSUL, SWARM
from overweave.overlay.session import Session

from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, OptionGroup
from .overlay import end_with
from .runner import start
from .session import Progress, confirm, open_session, show

DONE = {
    SWARM: "all hosts are in the swarm, and the store still exists: `fab migrate --finish` removes it, "
    "`fab migrate --to consul` moves the hosts back",
    CONSUL: "all hosts use the store again, as before",
}
ENDED = "the store is removed; if the inventory says `backend: consul`, change it to swarm"


@cluster_task(
    name="migrate",
    section=Section.SWARM,
    help={
        "to": "swarm, or consul to roll back, which is possible until --finish",
        "finish": "remove the store when all hosts are in the swarm",
        "yes": "don't ask before containers stop",
        "dry-run": "print what would be done, host by host, and end",
    },
)
def migrate(
    c: FleetContext,
    to: str = "",
    finish: bool = False,
    hosts: OptionGroup = LOCKED_HOSTS,
    network: str | None = None,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Move a fleet from Consul to a swarm, in place.

    First --to swarm, then --finish. Each host moves in turn: its engine restarts without the cluster flags
    and joins the swarm, which has all networks of the store with the same names and subnets. The host's
    containers join them with their aliases and addresses, and run again. Then all moved hosts are tested.

    Until the last host has moved, containers on moved hosts can't reach those on the others. If the run is
    interrupted, run the same command again. --to consul moves the hosts back, as long as the store exists;
    --finish removes it.

    Example: fab migrate --to swarm -H host1,host2,host3
    """
    if finish == bool(to) or to not in ("", SWARM, CONSUL):
        raise UsageError(
            f"--to {to}: there is no such move" if to and not finish else "say either --to or --finish",
            hint=f"use --to {SWARM}, or --to {CONSUL} to roll back, or --finish",
        )
    with start(c, "migrate", hosts, dry_run, yes, json, network=network) as run:
        if finish:
            take_away(run.session, run.progress, json, dry_run=dry_run, yes=yes)
        else:
            move(run.session, to, run.progress, json, dry_run=dry_run, yes=yes)


def move(
    session: Session,
    to: str,
    progress: Progress,
    json: str | None = None,
    *,
    dry_run: bool = False,
    yes: bool = False,
) -> None:
    """Show the turns, ask, and apply them. Raises `Exit` if a proof is red."""
    from overweave.cli.report import migrate_data, migrate_text
    from overweave.hosts.migrate.run import carry_out, make_migration
    from overweave.hosts.migrate.turn import Turn

    migration = make_migration(session, to)
    shown = migrate_text.turns(migration.findings, migration.turns, session.fleet.names)
    if dry_run:
        show(shown, migrate_data.planned(to, migration.findings, migration.turns), json)
        return
    text.console(stderr=json == "-").print(shown)
    if stops := [f"{name} on {turn.host}" for turn in migration.turns for name in turn.stops]:
        confirm(f"These containers stop, when their host's turn comes: {', '.join(stops)}.", yes=yes)
    hosts = [turn.host for turn in migration.turns if turn.host]

    def before(turn: Turn) -> None:
        if turn.host in hosts:
            progress(turn.host, f"moving this host: {hosts.index(turn.host) + 1} of {len(hosts)}")

    matrix = carry_out(session, migration, before)
    parts: list[RenderableType] = [text.proof(matrix)] if matrix else []
    if migration.turns:
        parts.append(Text(DONE[to]))
    show(Group(*parts), migrate_data.moved(to, migration.turns, matrix, progress.seconds), json)
    if matrix is not None:
        end_with(matrix, progress)


def take_away(
    session: Session,
    progress: Progress,
    json: str | None = None,
    *,
    dry_run: bool = False,
    yes: bool = False,
) -> None:
    """Show the plan, ask, and remove the store. Raises `Exit` if the proof is red."""
    from overweave.cli.report import migrate_data
    from overweave.hosts.migrate.run import finish_migration, make_finish

    plan = make_finish(session)
    shown = text.plan(plan, session.fleet.names)
    if dry_run or not plan:
        show(shown, migrate_data.ended(plan, None, progress.seconds), json)
        return
    text.console(stderr=json == "-").print(shown)
    confirm("This removes the store with all its data. The fleet can't go back to it.", yes=yes)
    matrix = finish_migration(session, plan)
    report = Group(text.proof(matrix), Text(ENDED))
    show(report, migrate_data.ended(plan, matrix, progress.seconds), json)
    end_with(matrix, progress)


def leave_store(
    c: FleetContext, inventory: str | None = None, *, yes: bool = False, dry_run: bool = False
) -> None:
    """Move all hosts to a swarm, and then remove the store. Raises `Exit` if a proof is red."""
    progress = Progress()
    with open_session(
        c, inventory, progress=progress, task="leave-cluster-store", only_looks=dry_run
    ) as session:
        move(session, SWARM, progress, dry_run=dry_run, yes=yes)
        if dry_run:
            text.console().print("then the store goes, with all that it holds")
            return
        take_away(session, progress, yes=yes)
