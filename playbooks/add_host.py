"""
Add a host to an overlay in use.

When: the new host is in the inventory.

What it does: the runbook first proves the network between the existing hosts, so that old faults are not
blamed on the new host. It then adds the host, and runs `doctor`.

Where it stops: if a proof fails. A host that fails the health gate is rolled back.

How to undo: `overweave remove-host HOST`.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="add-host",
    reports_steps=True,
    help={"host": "the new host's name in the inventory; separate several names with commas"},
    positional=["host"],
)
def add_host(
    c: runbook.FleetContext,
    host: str,
    inventory: str | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Prove the other hosts, add a host, and prove all pairs.

    Example: overweave runbook.add-host web4
    """

    def examine_all() -> None:
        runbook.include_hosts(c, host)
        runbook.doctor(c, inventory=inventory)

    runbook.follow(
        [
            runbook.Step("prove", "prove the other hosts", lambda: runbook.prove(c, inventory, without=host)),
            runbook.Step(
                "add",
                f"add {host}",
                lambda: runbook.add_host(c, host, inventory=inventory, yes=yes, risk_quorum=risk_quorum),
            ),
            runbook.Step("doctor", "check what a proof does not show", examine_all),
        ],
        from_step,
        dry_run=dry_run,
    )
