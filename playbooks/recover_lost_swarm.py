"""
Recover a swarm after losing most managers.

When: they can't come back.

Before: name all surviving hosts, and give `--from` a manager. A lost manager that returns must run `docker
swarm leave --force`, and be added again.

What it does: runs `docker swarm init --force-new-cluster` there, which keeps networks, services and nodes.
That engine restarts, or it would stop announcing its containers (moby#36860). Then it promotes new managers,
and proves.

Where it stops: if a majority answers, a live host is not named, or autolock is on. A manager demoted within 5
s before the loss can break the quorum again: rerun with that host named.

How to undo: you can't. What only the lost managers knew is gone.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="recover-lost-swarm", help={"from": "the host whose engine becomes the only manager: a manager now"}
)
def recover_lost_swarm(
    c: runbook.FleetContext,
    from_: str,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
) -> None:
    """
    Continue with one manager, let others join it, and prove the overlay.

    Example: fab runbook.recover-lost-swarm --from host1 -H host1,host4
    """
    runbook.recover_swarm(c, from_, inventory, yes=yes, dry_run=dry_run)
