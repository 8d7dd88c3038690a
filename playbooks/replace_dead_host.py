"""
Replace a dead host with a new machine.

When: the dead machine will stay off, and the inventory lists the new machine under the dead host's name.

What it does: the runbook proves the network between the other hosts, runs `replace-host`, and then runs
`doctor`.

Where it stops: if the old machine still answers, or if the proof between the other
hosts fails. `--from-step replace` skips that proof.

How to undo: `overweave remove-host HOST`.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="replace-dead-host",
    reports_steps=True,
    help=runbook.GONE
    | {"host": "the dead host's name, whose inventory entry must now describe the new machine"},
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
    risk_quorum: bool = False,
) -> None:
    """
    Prove the other hosts, replace the dead one, and prove all pairs.

    Example: overweave runbook.replace-dead-host web4
    """
    runbook.follow(
        [
            runbook.Step("prove", "prove the other hosts", lambda: runbook.prove(c, inventory, without=host)),
            runbook.Step(
                "replace",
                f"remove the old {host}, and deploy on the new one",
                lambda: runbook.replace_host(
                    c, host, inventory=inventory, address=address, yes=yes, risk_quorum=risk_quorum
                ),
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
