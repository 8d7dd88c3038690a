"""Tasks for a swarm: its join tokens, its unlock key, and the address of a node."""

from __future__ import annotations

from pathlib import Path

from overweave.backends.swarm import lost_quorum, managers
from overweave.backends.swarm.backend import BACKEND
from overweave.backends.swarm.gather import gather_for_swarm
from overweave.backends.swarm.replace_address import REJOIN_COST, apply_address_change, plan_address_change
from overweave.backends.swarm.rotate import plan_join_token_rotation
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.options import CHANGING_NETWORK, HOSTS, ROTATING, Options, make_runbook_options
from overweave.cli.execution.runner import start_run
from overweave.cli.execution.session import confirm, open_session
from overweave.cli.report import data
from overweave.core.errors import UsageError
from overweave.core.model import ALL_AT_ONCE
from overweave.hosts.deployment import deploy_all_networks
from overweave.overlay import changes
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.apply.run import apply
from overweave.remote.steps import abbreviate_names

from . import overlay
from .engines import end_recovery
from .store_secrets import apply_secret_plan, read_unlock_key_file, require_new_file, write_secret


@cluster_task(section=Section.SWARM)
def rotate_join_tokens(c: FleetContext, options: Options = ROTATING) -> None:
    """
    Replace the tokens that let hosts join the swarm.

    Old tokens stop working. Hosts in the swarm stay, and nothing restarts. A deployment asks for a token when
    a host joins, and keeps none.

    Example: overweave rotate-join-tokens -H host1,host2
    """
    with start_run(c, options) as run:
        plan = plan_join_token_rotation(gather_for_swarm(run.session))
        apply_secret_plan(run, plan, "the join tokens are replaced: old ones no longer work")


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
        if plan := managers.plan_unlock(gather_for_swarm(run.session), saved_key):
            apply_secret_plan(run, plan, f"unlocked: {', '.join(step.host for step in plan.steps)}")
        else:
            run.show("nothing to do: no manager is locked", data.plan(plan))


@cluster_task(section=Section.SWARM)
def rotate_unlock_key(c: FleetContext, options: Options = ROTATING) -> None:
    """
    Replace the key that unlocks the swarm's managers.

    The new key is not shown: save it with `overweave swarm-unlock-key`. Managers take it within a moment; one
    that is off at that time still needs the old key. Nothing restarts.

    Example: overweave rotate-unlock-key -H host1,host2
    """
    with start_run(c, options) as run:
        plan = managers.plan_key_renewal(gather_for_swarm(run.session))
        apply_secret_plan(
            run, plan, "the unlock key is replaced: save the new one with `overweave swarm-unlock-key FILE`"
        )


@cluster_task(section=Section.SWARM, help={"host": "the host whose address has changed"})
def replace_address(c: FleetContext, host: str, options: Options = CHANGING_NETWORK) -> None:
    """
    Update the address of a host in the swarm.

    A node keeps the address with which it joined. So the host leaves the swarm, and joins again with the
    address that it has now, or with `advertise:` of the inventory. It gets its role and its labels back, and
    its containers their networks, without a restart. The swarm keeps its leader. If the run is interrupted,
    the same command continues.

    Example: overweave replace-address host2 -H host1,host2,host3
    """
    with start_run(c, options) as run:
        names = run.session.fleet.names
        if host not in names:
            raise UsageError(f"there is no host {host}", hint=f"the hosts are {abbreviate_names(names)}")
        plan = plan_address_change(run.session, gather_facts(run.session), host)
        question = f"{host} leaves the swarm and joins it again: {REJOIN_COST}."
        if run.confirm_plan(plan, question, run.render_plan(plan), data.plan(plan)):
            matrix = apply_address_change(run.session, plan, host)
            run.update_translations(plan)
            overlay.conclude_change(run, plan, matrix)


def uses_swarm(c: FleetContext, inventory: str | None = None) -> bool:
    """Whether the overlay runs in a swarm, and not with a cluster store."""
    with open_session(c, inventory) as session:
        return backend_of(gather_facts(session).fleet) is BACKEND


def recover_swarm(
    c: FleetContext, survivor: str, inventory: str | None = None, *, yes: bool = False, dry_run: bool = False
) -> None:
    """Recover a swarm's lost quorum from the manager on ``survivor``, redeploy the other hosts, and test
    connectivity. Raises `Exit` if the test fails."""
    with start_run(c, make_runbook_options("recover-lost-swarm", inventory, yes, dry_run)) as run:
        session = run.session
        planned = lost_quorum.make_recovery(session, survivor)
        if planned.plan:
            run.print(run.render_plan(planned.plan, planned.findings))
            if dry_run:
                return
            confirm(f"The engine of {survivor} continues as the only manager, and restarts.", yes=yes)
            apply(planned.plan, changes.step_context(session))
            lost_quorum.forget(session, planned.gone)
        session.continue_with(lost_quorum.wanted(session.wanted))
        if dry_run:
            overlay.show_deployment(run, ALL_AT_ONCE)
            return
        deploy_all_networks(session, before=overlay.asking(session, yes=yes, stderr=False))
        end_recovery(run, "swarm", lost_quorum.proven(session, survivor, again=not planned.plan))
