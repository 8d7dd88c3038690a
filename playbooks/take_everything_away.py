"""
Remove the overlay from all hosts.

When: you retire the fleet, or start over.

What it does: if you pass `--backup`, the runbook first saves the data of the cluster store (Consul or etcd).
It then runs `destroy-overlay`.

Where it stops: if containers are still attached to the overlay, if hosts are missing, or if
a migration to a swarm is unfinished.

How to undo: deploy again, and restore the backup on the same hosts.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="take-everything-away",
    reports_steps=True,
    help={"backup": "back up the store into this file before it is removed"},
)
def take_everything_away(
    c: runbook.FleetContext,
    inventory: str | None = None,
    backup: str = "",
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Remove the overlay from all hosts, and check again.

    Example: overweave runbook.take-everything-away --backup store.tar
    """

    def destroy() -> None:
        runbook.destroy_overlay(c, inventory=inventory, yes=yes, risk_quorum=risk_quorum)

    save = runbook.Step(
        "backup", f"write {backup}", lambda: runbook.store_backup(c, backup, inventory=inventory)
    )
    runbook.follow(
        [
            *([save] if backup else []),
            runbook.Step("destroy", "remove everything", destroy),
            runbook.Step("look", "check that nothing is left", destroy),
        ],
        from_step,
        dry_run=dry_run,
    )
