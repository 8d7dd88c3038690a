"""
Check the fleet after a power loss.

When: all hosts are on again, and have not recovered by themselves.

What it does: the runbook waits two minutes for the Docker engines, and deploys the network again if
necessary. It then runs `repair`, and proves the network.

Where it stops: if a host is unreachable, the deployment is refused, or the proof
fails.

How to undo: nothing to undo.
"""

from overweave.cli import runbook


@runbook.cluster_task(name="full-power-loss", reports_steps=True)
def full_power_loss(
    c: runbook.FleetContext,
    inventory: str | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Wait until everything is back, restore what is not, and prove the overlay.

    Example: overweave runbook.full-power-loss -H host1,host2,host3
    """

    def come_back() -> None:
        if not runbook.wait_for_engines(c, inventory):
            runbook.deploy_overlay(c, inventory=inventory, yes=yes, risk_quorum=risk_quorum)

    runbook.follow(
        [
            runbook.Step("wait", "wait until all engines run and see each other", come_back),
            runbook.Step(
                "repair",
                "repair what has a known cause",
                lambda: runbook.repair(c, inventory=inventory, yes=yes, risk_quorum=risk_quorum),
            ),
            runbook.Step("prove", "prove all pairs", lambda: runbook.prove(c, inventory)),
        ],
        from_step,
        dry_run=dry_run,
    )
