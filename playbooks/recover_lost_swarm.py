"""
Recover a swarm after losing most managers.

When: most of the swarm's managers are lost, and can't come back.

Before: name all surviving hosts, and pass a surviving manager as `--from`. If a lost manager returns later,
run `docker swarm leave --force` on it, and add it again.

What it does: the runbook runs `docker swarm init --force-new-cluster` on the manager that `--from` names,
which keeps networks, services and nodes. It restarts Docker on that host, which would otherwise stop
announcing its containers (moby#36860). If no other host finds it in the gossip within 70 s, one of them
becomes a manager for a second restart. Then it promotes new managers, and proves the network.

Where it stops: if a majority of the managers still answers, if you have left out a live
host, or if autolock is on. A host that was demoted from manager in the last 5 s before the loss can break the
quorum again. In that case, run the runbook again and include that host.

How to undo: you can't undo the recovery. Any swarm state that only the lost managers had is gone.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="recover-lost-swarm",
    reports_steps=True,
    help={"from": ("the surviving manager from which to recover the swarm; at first it is the only manager")},
)
def recover_lost_swarm(
    c: runbook.FleetContext,
    from_: str,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Continue with one manager, let others join it, and prove the overlay.

    Example: overweave runbook.recover-lost-swarm --from host1 -H host1,host4
    """
    runbook.recover_swarm(c, from_, inventory, yes=yes, risk_quorum=risk_quorum, dry_run=dry_run)
