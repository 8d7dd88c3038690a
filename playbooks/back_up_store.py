"""
Back up the store to this machine.

When: before changing the store or its hosts.

What it does: checks the store, then saves a verified backup, which contains its tokens.

Where it stops: if FILE exists, or the store is unhealthy; `--from-step save` saves it anyway.

How to undo: nothing to undo.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="back-up-store",
    help={"file": "the file to write; an existing one is not replaced"},
    positional=["file"],
)
def back_up_store(
    c: runbook.FleetContext,
    file: str,
    inventory: str | None = None,
    from_step: str = "",
    dry_run: bool = False,
) -> None:
    """
    Check that the store is complete, and back it up.

    Example: fab runbook.back-up-store store.tar -H host1,host2
    """
    runbook.follow(
        [
            runbook.Step("look", "check the store", lambda: runbook.store_status(c, inventory=inventory)),
            runbook.Step("save", f"write {file}", lambda: runbook.store_backup(c, file, inventory=inventory)),
        ],
        from_step,
        dry_run=dry_run,
    )
