"""
Deploy, then prove again with new containers.

When: hosts are new, or may have changed.

What it does: runs `deploy-overlay`, `validate-overlay` and `status`.

Where it stops: at the first failure.

How to undo: `overweave destroy-overlay`.
"""

from overweave.cli import runbook


@runbook.cluster_task(name="deploy-and-verify", reports_steps=True)
def deploy_and_verify(
    c: runbook.FleetContext,
    inventory: str | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Deploy, prove again with new containers, and show the state.

    Example: overweave runbook.deploy-and-verify -H host1,host2
    """
    runbook.follow(
        [
            runbook.Step(
                "deploy",
                "make the overlay",
                lambda: runbook.deploy_overlay(c, inventory=inventory, yes=yes, risk_quorum=risk_quorum),
            ),
            runbook.Step(
                "prove",
                "prove it between new containers",
                lambda: runbook.prove(c, inventory, choice=runbook.Choice(fresh=True)),
            ),
            runbook.Step("status", "show the state", lambda: runbook.status(c, inventory=inventory)),
        ],
        from_step,
        dry_run=dry_run,
    )
