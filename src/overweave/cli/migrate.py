"""The task that moves a fleet from a cluster store to a swarm."""

from __future__ import annotations

from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.report import migration, text
from overweave.core.errors import UsageError
from overweave.core.model import CONSUL, SWARM
from overweave.hosts.migrate.run import apply_migration, finish_migration, make_finish, make_migration
from overweave.hosts.migrate.turn import Turn
from overweave.overlay.session import Session

from .executor import FleetContext, Section, cluster_task
from .options import CHANGING_NETWORK, Options, of_runbook
from .overlay import end_with
from .runner import Run, start
from .session import Progress

DONE = {
    SWARM: "all hosts are in the swarm, and the store still exists: `fab migrate --finish` removes it, "
    "`fab migrate --to consul` moves the hosts back",
    CONSUL: "all hosts use the store again, as before",
}
ENDED = "the store is removed; if the inventory says `backend: consul`, change it to swarm"


@cluster_task(
    section=Section.SWARM,
    help={
        "to": "swarm, or consul to roll back, which is possible until --finish",
        "finish": "remove the store when all hosts are in the swarm",
        "yes": "don't ask before containers stop",
        "dry-run": "print what would be done, host by host, and end",
    },
)
def migrate(c: FleetContext, to: str = "", finish: bool = False, options: Options = CHANGING_NETWORK) -> None:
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
    with start(c, options) as run:
        if finish:
            _remove_store(run)
        else:
            _move(run, to)


def _move(run: Run, to: str) -> None:
    """Show the turns, ask, and apply them. Raises `Exit` if a proof is red."""
    moves = make_migration(run.session, to)
    shown = migration.turns(moves.findings, moves.turns, run.session.fleet.names)
    if run.options.dry_run:
        run.show(shown, migration.planned(to, moves.findings, moves.turns))
        return
    stops = ", ".join(f"{name} on {turn.host}" for turn in moves.turns for name in turn.stops)
    run.ask(shown, stops and f"These containers stop, when their host's turn comes: {stops}.")
    hosts = [turn.host for turn in moves.turns if turn.host]

    def before(turn: Turn) -> None:
        if turn.host in hosts:
            run.progress(turn.host, f"moving this host: {hosts.index(turn.host) + 1} of {len(hosts)}")

    matrix = apply_migration(run.session, moves, before)
    parts: list[RenderableType] = [text.proof(matrix)] if matrix else []
    if moves.turns:
        parts.append(Text(DONE[to]))
    run.show(Group(*parts), migration.moved(to, moves.turns, matrix, run.progress.seconds))
    if matrix is not None:
        end_with(matrix, run.progress)


def _remove_store(run: Run) -> None:
    """Show the plan, ask, and remove the store. Raises `Exit` if the proof is red."""
    plan = make_finish(run.session)
    question = "This removes the store with all its data. The fleet can't go back to it."
    if run.approves(plan, question, run.text_of(plan), migration.ended(plan, None, run.progress.seconds)):
        matrix = finish_migration(run.session, plan)
        values = migration.ended(plan, matrix, run.progress.seconds)
        run.show(Group(text.proof(matrix), Text(ENDED)), values)
        end_with(matrix, run.progress)


def move(session: Session, to: str, progress: Progress, json: str | None = None, **options: Any) -> None:
    """For runbooks of 0.1.0, which have a session of their own."""
    _move(Run(session, progress, Options(json=json, **options)), to)


def take_away(session: Session, progress: Progress, json: str | None = None, **options: Any) -> None:
    """For runbooks of 0.1.0, too."""
    _remove_store(Run(session, progress, Options(json=json, **options)))


def leave_store(
    c: FleetContext, inventory: str | None = None, *, yes: bool = False, dry_run: bool = False
) -> None:
    """Move all hosts to a swarm, and then remove the store. Raises `Exit` if a proof is red."""
    with start(c, of_runbook("leave-cluster-store", inventory, yes, dry_run)) as run:
        _move(run, SWARM)
        if dry_run:
            run.print("then the store goes, with all that it holds")
        else:
            _remove_store(run)
