"""
Restart the engines one by one.

When: engines have new settings, or misbehave.

What it does: the runbook restarts Docker on one host at a time, and proves the network after
each restart. Swarm managers and store servers go last. Containers start again, whatever their restart policy.
A host with a sick member of a cluster goes first, and each turn waits for the health checks of the projects.

Where it stops: if a container does not start again, if the proof fails, or if a container that was healthy
does not pass its check again.

How to undo: nothing to undo.
"""

from overweave.cli import runbook


@runbook.cluster_task(name="rolling-engine-restart", reports_steps=True)
def rolling_engine_restart(
    c: runbook.FleetContext,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Restart one engine at a time, and prove the overlay after each.

    Example: overweave runbook.rolling-engine-restart -H host1,host2
    """
    runbook.restart_engines(c, inventory, yes=yes, dry_run=dry_run, risk_quorum=risk_quorum)
