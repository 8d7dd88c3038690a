"""Tasks for a swarm: its join tokens, its unlock key, and the address of a node."""

from __future__ import annotations

from pathlib import Path

from rich.console import RenderableType

from overweave.backends.swarm import managers
from overweave.backends.swarm.gather import gather_for_swarm
from overweave.cli.execution.conclusions import conclude_change
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation, render_proposal
from overweave.cli.execution.options import HOSTS, RESTARTING_NETWORK, ROTATING, Options, make_runbook_options
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import data
from overweave.operations.model import Proposal
from overweave.operations.secrets import RotateJoinTokens, RotateUnlockKey
from overweave.operations.swarm import RecoverSwarm, ReplaceAddress, UnlockSwarm

from .recovery import report_recovery
from .store_secrets import (
    perform_rotation,
    read_unlock_key_file,
    render_secret_plan,
    require_new_file,
    write_secret,
)

NOTHING_TO_UNLOCK = "nothing to do: no manager is locked"

ADDRESS_OPTIONS = RESTARTING_NETWORK.plus("no_encrypt")


@cluster_task(section=Section.SWARM)
def rotate_join_tokens(c: FleetContext, options: Options = ROTATING) -> None:
    """
    Replace the tokens that let hosts join the swarm.

    Old tokens stop working. Hosts in the swarm stay, and nothing restarts. A deployment asks for a token when
    a host joins, and keeps none.

    Example: overweave rotate-join-tokens -H host1,host2
    """
    with start_run(c, options) as run:
        perform_rotation(run, RotateJoinTokens(), "the join tokens are replaced: old ones no longer work")


@cluster_task(section=Section.SWARM, help={"file": "the file to write"})
def swarm_unlock_key(c: FleetContext, file: str, options: Options = HOSTS) -> None:
    """
    Write the key that unlocks the swarm's managers into a file.

    For a swarm with `swarm: autolock: true`. If all managers restart at once, only this key unlocks them:
    keep it off these hosts. Only you can read the file.

    Example: overweave swarm-unlock-key swarm.key -H host1,host2
    """
    path = require_new_file(file)
    with start_run(c, options, skip_unreachable=True) as run:
        manager = managers.find_unlock_key_holder(run.gather(gather_for_swarm))
        write_secret(path, run.session.hosts[manager].engine.unlock_key())
        run.show(f"{file}: the key that unlocks the swarm's managers, which only you can read", {})


@cluster_task(
    section=Section.SWARM,
    help={
        "key": ("the file that holds the swarm's unlock key (default: get the key from an unlocked manager)")
    },
)
def unlock_swarm(c: FleetContext, options: Options = ROTATING, key: str | None = None) -> None:
    """
    Unlock the swarm's managers, so that containers start.

    In a swarm with autolock, a manager is locked after its engine starts. The task asks an unlocked manager
    for the key. If all are locked, give the file that `overweave swarm-unlock-key` wrote with --key.

    Example: overweave unlock-swarm --key swarm.key -H host1,host2
    """
    saved_key = read_unlock_key_file(Path(key)) if key else None
    with start_run(c, options) as run:

        def render(proposal: Proposal[None]) -> RenderableType:
            return render_secret_plan(run, proposal) if proposal.plan else NOTHING_TO_UNLOCK

        if outcome := perform_operation(run, UnlockSwarm(saved_key), render):
            plan = outcome.applied.plan
            unlocked = f"unlocked: {', '.join(step.host for step in plan.steps)}"
            run.show(unlocked if plan else NOTHING_TO_UNLOCK, data.plan(plan))


@cluster_task(section=Section.SWARM)
def rotate_unlock_key(c: FleetContext, options: Options = ROTATING) -> None:
    """
    Replace the key that unlocks the swarm's managers.

    The new key is not shown: save it with `overweave swarm-unlock-key`. Managers take it within a moment; one
    that is off at that time still needs the old key. Nothing restarts.

    Example: overweave rotate-unlock-key -H host1,host2
    """
    with start_run(c, options) as run:
        message = "the unlock key is replaced: save the new one with `overweave swarm-unlock-key FILE`"
        perform_rotation(run, RotateUnlockKey(), message)


@cluster_task(section=Section.SWARM, help={"host": "the host whose address has changed"})
def replace_address(c: FleetContext, host: str, options: Options = ADDRESS_OPTIONS) -> None:
    """
    Update the address of a host in the swarm.

    A node keeps the address with which it joined. So the host leaves the swarm, and joins again with the
    address that it has now, or with `advertise:` of the inventory. It gets its role and its labels back, and
    its containers their networks, without a restart. The swarm keeps its leader. If the run is interrupted,
    the same command continues.

    Example: overweave replace-address host2 -H host1,host2,host3
    """
    with start_run(c, options) as run:
        outcome = perform_operation(run, ReplaceAddress(host))
        if outcome and outcome.proof:
            conclude_change(run, outcome.applied.plan, outcome.proof)
        elif outcome:
            run.show(render_proposal(run, outcome.proposal), data.plan(outcome.applied.plan))


def recover_swarm(
    c: FleetContext,
    survivor: str,
    inventory: str | None = None,
    *,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """Recover a swarm's lost quorum from the manager on ``survivor``, redeploy the other hosts, and test
    connectivity. Raises `Exit` if the test fails."""
    options = make_runbook_options("recover-lost-swarm", inventory, yes, dry_run, risk_quorum=risk_quorum)
    with start_run(c, options) as run:
        outcome = perform_operation(run, RecoverSwarm(survivor))
        if outcome and outcome.proof:
            report_recovery(run, "swarm", outcome.applied.plan, outcome.proof)
