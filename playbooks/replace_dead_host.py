"""
Replace a dead host with a new machine.

When: the old one will stay off, and the new one has its name in the inventory.

What it does: proves the other hosts, runs `replace-host`, then `doctor`.

Where it stops: if the old machine answers, or the others are red; `--from-step replace` skips that proof.

How to undo: `overweave remove-host HOST`.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="replace-dead-host",
    help=runbook.GONE | {"host": "the name in the inventory, which the new machine has now"},
    positional=["host"],
)
def replace_dead_host(
    c: runbook.FleetContext,
    host: str,
    inventory: str | None = None,
    address: str = "",
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
) -> None:
    """
    Prove the other hosts, replace the dead one, and prove all pairs.

    Example: fab runbook.replace-dead-host web4
    """
    runbook.follow(
        [
            runbook.Step("prove", "prove the other hosts", lambda: runbook.prove(c, inventory, without=host)),
            runbook.Step(
                "replace",
                f"remove the old {host}, and deploy on the new one",
                lambda: runbook.replace_host(c, host, inventory=inventory, address=address, yes=yes),
            ),
            runbook.Step(
                "doctor",
                "check for leftovers of the old machine",
                lambda: runbook.doctor(c, inventory=inventory),
            ),
        ],
        from_step,
        dry_run=dry_run,
    )
