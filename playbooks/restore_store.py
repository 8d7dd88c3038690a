"""
Restore the store while containers run.

When: the store's data is lost or wrong, and the store's servers can't come back.

What it does: the runbook runs `store-restore`, and then shows the store's status.

Where it stops: if the backup lacks something that is in use, such as a network, or if the
proof after the restore fails.

How to undo: if the store still answers, the runbook first backs up its current data, and prints the name of
that file. Restore that file.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="restore-store",
    reports_steps=True,
    help={
        "file": (
            "the backup to restore: a file from store-backup, or a host's automatic backup, written "
            "HOST:NAME as store-backups lists it"
        ),
        "force": ("restore even if unused networks would be lost, or if the backup comes from other hosts"),
    },
    positional=["file"],
)
def restore_store(
    c: runbook.FleetContext,
    file: str,
    inventory: str | None = None,
    force: bool = False,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Restore the store, prove the overlay, and show the store.

    Example: overweave runbook.restore-store host1:newest -H host1,host2
    """
    runbook.follow(
        [
            runbook.Step(
                "restore",
                f"restore the store from {file}",
                lambda: runbook.store_restore(
                    c, file, inventory=inventory, force=force, yes=yes, risk_quorum=risk_quorum
                ),
            ),
            runbook.Step("look", "check the store", lambda: runbook.store_status(c, inventory=inventory)),
        ],
        from_step,
        dry_run=dry_run,
    )
