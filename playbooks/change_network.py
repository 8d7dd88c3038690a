"""
Change the overlay's subnet or MTU.

When: the overlay's subnet overlaps another network or has no free addresses, or full-size packets get lost.

Before: disconnect your containers from the overlay. When you reconnect them afterwards, they get new
addresses.

What it does: the runbook runs `preflight`, recreates the network, proves it, and runs
`doctor`. No Docker engine restarts.

Where it stops: if containers are still attached.

How to undo: run the runbook again with the old subnet or MTU.
"""

from overweave.cli import runbook


@runbook.cluster_task(name="change-network", reports_steps=True)
def change_network(
    c: runbook.FleetContext,
    inventory: str | None = None,
    network: str | None = None,
    subnet: str | None = None,
    mtu: int = 0,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Make the overlay again with another subnet or MTU, and prove it.

    Example: overweave runbook.change-network --subnet 10.212.0.0/16
    """
    runbook.follow(
        [
            runbook.Step(
                "change",
                "make the network again",
                lambda: runbook.change_network(
                    c, inventory, network=network, subnet=subnet, mtu=mtu, yes=yes, risk_quorum=risk_quorum
                ),
            ),
            runbook.Step(
                "doctor",
                "check for leftovers of the old network",
                lambda: runbook.doctor(c, inventory=inventory),
            ),
        ],
        from_step,
        dry_run=dry_run,
    )
