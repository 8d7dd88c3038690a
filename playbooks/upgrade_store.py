"""
Upgrade Consul.

When: you have read Consul's upgrade notes, and the hosts can get the new image.

What it does: the runbook checks the store's health, runs `store-upgrade`, and proves the network.

Where it stops: if the store is unhealthy, the new version is not supported, or a server
does not recover. To continue afterwards, pass `--from-step upgrade`.

How to undo: run the old Consul image again, and restore the backup whose name the upgrade printed.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="upgrade-store",
    reports_steps=True,
    help={
        "image": (
            "the Docker image of the new Consul version (default: the inventory's `store: image:` setting)"
        )
    },
)
def upgrade_store(
    c: runbook.FleetContext,
    image: str = "",
    inventory: str | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Upgrade the store server by server, and prove the overlay.

    Example: overweave runbook.upgrade-store --image hashicorp/consul:1.16.6
    """
    runbook.follow(
        [
            runbook.Step("look", "check the store", lambda: runbook.store_status(c, inventory=inventory)),
            runbook.Step(
                "upgrade",
                "upgrade one server after the other",
                lambda: runbook.store_upgrade(
                    c, image=image, inventory=inventory, yes=yes, risk_quorum=risk_quorum
                ),
            ),
            runbook.Step("prove", "prove all pairs", lambda: runbook.prove(c, inventory)),
        ],
        from_step,
        dry_run=dry_run,
    )
