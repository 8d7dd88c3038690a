"""
Migrate from Consul to a swarm, and remove the store.

When: before upgrading to Docker 23, in a quiet hour: traffic is interrupted.

What it does: runs `overweave migrate --to swarm`, asks, removes the store, and proves.

Where it stops: at anything that can't move, or at a red proof.

How to undo: `overweave migrate --to consul`, until the store is removed.
"""

from overweave.cli import runbook


@runbook.cluster_task(name="leave-cluster-store")
def leave_cluster_store(
    c: runbook.FleetContext, inventory: str | None = None, yes: bool = False, dry_run: bool = False
) -> None:
    """
    Move all hosts to a swarm, and remove the store.

    Example: fab runbook.leave-cluster-store -H host1,host2,host3
    """
    runbook.leave_store(c, inventory, yes=yes, dry_run=dry_run)
