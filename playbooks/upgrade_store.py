"""
Upgrade Consul.

When: you have read its upgrade notes, and the hosts can get the image.

What it does: checks the store, runs `store-upgrade`, and proves.

Where it stops: at an unhealthy store, an unsupported version, or a server that does not recover; `--from-step
upgrade` continues.

How to undo: run the old image, and restore the backup that the upgrade named.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="upgrade-store",
    help={"image": "image of the new Consul (default: `store: image:` of the inventory)"},
)
def upgrade_store(
    c: runbook.FleetContext,
    image: str = "",
    inventory: str | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
) -> None:
    """
    Upgrade the store server by server, and prove the overlay.

    Example: fab runbook.upgrade-store --image hashicorp/consul:1.16.6
    """
    runbook.follow(
        [
            runbook.Step("look", "check the store", lambda: runbook.store_status(c, inventory=inventory)),
            runbook.Step(
                "upgrade",
                "upgrade one server after the other",
                lambda: runbook.store_upgrade(c, image=image, inventory=inventory, yes=yes),
            ),
            runbook.Step("prove", "prove all pairs", lambda: runbook.prove(c, inventory)),
        ],
        from_step,
        dry_run=dry_run,
    )
