"""
Restore the store while containers run.

When: its data is lost or wrong, and its servers can't come back.

What it does: runs `store-restore`, and shows the store.

Where it stops: if the backup lacks something in use, or at a red proof.

How to undo: restore the safety backup that it names.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="restore-store",
    help={
        "file": "a file that store-backup wrote, or HOST:NAME as store-backups lists it",
        "force": "also if unused networks would be lost, or the backup is of other hosts",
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
) -> None:
    """
    Restore the store, prove the overlay, and show the store.

    Example: fab runbook.restore-store host1:newest -H host1,host2
    """
    runbook.follow(
        [
            runbook.Step(
                "restore",
                f"restore the store from {file}",
                lambda: runbook.store_restore(c, file, inventory=inventory, force=force, yes=yes),
            ),
            runbook.Step("look", "check the store", lambda: runbook.store_status(c, inventory=inventory)),
        ],
        from_step,
        dry_run=dry_run,
    )
