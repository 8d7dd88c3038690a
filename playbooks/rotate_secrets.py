"""
Replace Consul's gossip key, CA and certificates.

When: they may have leaked.

Before: name all hosts; any other would be locked out.

What it does: checks the store, then runs `rotate-gossip-key` and `rotate-certificates`, which may restart
engines.

Where it stops: at an unhealthy store or a failed health gate. `overweave deploy-overlay` finishes an
interrupted rotation.

How to undo: you can't.
"""

from overweave.cli import runbook


@runbook.cluster_task(name="rotate-secrets")
def rotate_secrets(
    c: runbook.FleetContext,
    inventory: str | None = None,
    batch: str = "",
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
) -> None:
    """
    Replace the key of the store's gossip and all certificates, and prove the overlay.

    Example: fab runbook.rotate-secrets --batch 1 -H host1,host2
    """
    runbook.follow(
        [
            runbook.Step("look", "check the store", lambda: runbook.store_status(c, inventory=inventory)),
            runbook.Step(
                "gossip-key",
                "replace the key of the gossip",
                lambda: runbook.rotate_gossip_key(c, inventory=inventory),
            ),
            runbook.Step(
                "certificates",
                "replace the CA and all certificates",
                lambda: runbook.rotate_certificates(c, inventory=inventory, batch=batch, yes=yes),
            ),
        ],
        from_step,
        dry_run=dry_run,
    )
