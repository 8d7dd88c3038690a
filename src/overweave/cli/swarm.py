"""Tasks for a swarm's join tokens and unlock key."""

from __future__ import annotations

from pathlib import Path

from invoke.exceptions import Exit
from rich.console import Group
from rich.text import Text

from overweave.backends.swarm import lost_quorum, managers
from overweave.backends.swarm.gather import gather_for_swarm
from overweave.backends.swarm.rotate import join_tokens
from overweave.cli.report import data, text
from overweave.core.model import ALL_AT_ONCE
from overweave.overlay import changes, deploy
from overweave.remote.apply.run import apply

from . import overlay
from .engines import outcome
from .executor import FleetContext, Section, cluster_task
from .options import HOSTS, LOCKED_HOSTS, NOT_PROVEN, OptionGroup
from .runner import start
from .session import Progress, confirm, open_session, show
from .store_secrets import new_file, read_secret, renew, write_secret


@cluster_task(name="rotate-join-tokens", section=Section.SWARM)
def rotate_join_tokens(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    json: str | None = None,
) -> None:
    """
    Replace the tokens that let hosts join the swarm.

    Old tokens stop working. Hosts in the swarm stay, and nothing restarts. A deployment asks for a token when
    a host joins, and keeps none.

    Example: fab rotate-join-tokens -H host1,host2
    """
    with start(c, "rotate-join-tokens", hosts, dry_run, json=json) as run:
        plan = join_tokens(gather_for_swarm(run.session))
        renew(run, plan, "the join tokens are replaced: old ones no longer work")


@cluster_task(
    name="swarm-unlock-key", section=Section.SWARM, help={"file": "the file to write"}, positional=["file"]
)
def swarm_unlock_key(c: FleetContext, file: str, hosts: OptionGroup = HOSTS) -> None:
    """
    Write the key that unlocks the swarm's managers into a file.

    For a swarm with `swarm: autolock: true`. If all managers restart at once, only this key unlocks them:
    keep it off these hosts. Only you can read the file.

    Example: fab swarm-unlock-key swarm.key -H host1,host2
    """
    path = new_file(file)
    with open_session(c, **hosts, goes_on=True) as session:
        at = managers.host_that_knows_key(session.look(lambda: gather_for_swarm(session)))
        write_secret(path, session.hosts[at].engine.unlock_key())
        message = f"{file}: the key that unlocks the swarm's managers, which only you can read"
        show(Text(message), {}, None, session.not_asked)


@cluster_task(
    name="unlock-swarm",
    section=Section.SWARM,
    help={"key": "file with the key (default: ask an unlocked manager)"},
)
def unlock_swarm(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    key: str | None = None,
    dry_run: bool = False,
    json: str | None = None,
) -> None:
    """
    Unlock the swarm's managers, so that containers start.

    In a swarm with autolock, a manager is locked after its engine starts. The task asks an unlocked manager
    for the key. If all are locked, give the file that `fab swarm-unlock-key` wrote with --key.

    Example: fab unlock-swarm --key swarm.key -H host1,host2
    """
    kept = read_secret(Path(key)) if key else None
    with open_session(c, **hosts, task="unlock-swarm", only_looks=dry_run) as session:
        plan = managers.plan_unlock(gather_for_swarm(session), kept)
        shown = text.plan(plan, session.fleet.names) if plan else Text("nothing to do: no manager is locked")
        if plan and not dry_run:
            apply(plan, changes.world(session))
            shown = Text(f"unlocked: {', '.join(step.host for step in plan.steps)}")
        show(shown, data.plan(plan), json)


@cluster_task(name="rotate-unlock-key", section=Section.SWARM)
def rotate_unlock_key(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    dry_run: bool = False,
    json: str | None = None,
) -> None:
    """
    Replace the key that unlocks the swarm's managers.

    The new key is not shown: save it with `fab swarm-unlock-key`. Managers take it within a moment; one that
    is off at that time still needs the old key. Nothing restarts.

    Example: fab rotate-unlock-key -H host1,host2
    """
    with start(c, "rotate-unlock-key", hosts, dry_run, json=json) as run:
        plan = managers.plan_key_renewal(gather_for_swarm(run.session))
        renew(run, plan, "the unlock key is replaced: save the new one with `fab swarm-unlock-key FILE`")


def recover_swarm(
    c: FleetContext, survivor: str, inventory: str | None = None, *, yes: bool = False, dry_run: bool = False
) -> None:
    """Continue with one manager, make the other hosts join it, and prove the overlay. Raises `Exit` if the
    proof is red."""
    progress = Progress()
    with open_session(
        c, inventory, progress=progress, task="recover-lost-swarm", only_looks=dry_run
    ) as session:
        planned = lost_quorum.make_recovery(session, survivor)
        if planned.plan:
            plan = text.plan(planned.plan, session.fleet.names)
            text.console().print(Group(*text.findings(planned.findings), plan))
            if dry_run:
                return
            confirm(f"The engine of {survivor} continues as the only manager, and restarts.", yes=yes)
            apply(planned.plan, changes.world(session))
            lost_quorum.forget(session, planned.gone)
        session.continue_with(lost_quorum.wanted(session.wanted))
        if dry_run:
            overlay.show_plan(session, None, batch=ALL_AT_ONCE)
            return
        deploy.deploy(session, before=overlay.asking(session, yes=yes, stderr=False))
        matrix = lost_quorum.proven(session, survivor, again=not planned.plan)
        text.console().print(text.proof(matrix))
        if matrix.failed:
            raise Exit("overweave: the swarm is back, and the overlay is not green", code=NOT_PROVEN)
        progress("", f"the swarm is back, and {outcome(matrix)}")
