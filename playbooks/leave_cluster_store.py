"""
Migrate from Consul to a swarm, and remove the store.

When: you are about to upgrade to Docker 23. Choose a quiet hour, because the migration interrupts container
traffic.

What it does: the runbook runs `overweave migrate --to swarm`, asks for confirmation, removes the Consul
store, and proves the network.

Where it stops: if a host, network or container can't move to the swarm, or if the proof
fails.

How to undo: `overweave migrate --to consul`, until the store is removed.
"""

from overweave.cli import runbook


@runbook.cluster_task(name="leave-cluster-store", reports_steps=True)
def leave_cluster_store(
    c: runbook.FleetContext,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Move all hosts to a swarm, and remove the store.

    Example: overweave runbook.leave-cluster-store -H host1,host2,host3
    """
    runbook.leave_store(c, inventory, yes=yes, risk_quorum=risk_quorum, dry_run=dry_run)
