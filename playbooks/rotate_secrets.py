"""
Replace the fleet's CA, certificates and keys.

When: they may have leaked.

Before: name all hosts; any other would be locked out.

What it does: checks the swarm or Consul. Runs `rotate-join-tokens` in a swarm, or `rotate-gossip-key` for
Consul. Then runs `rotate-certificates`, which also replaces the tunnel's keys, and with Consul may restart
engines. A swarm's unlock key stays, because you have to save a new one: see `rotate-unlock-key`.

Where it stops: at an unhealthy swarm or store, or at a failed health gate. With Consul,
`overweave deploy-overlay` finishes an interrupted rotation.

How to undo: you can't.
"""

from functools import cache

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
    Replace the join tokens or the gossip key, and all certificates, and prove the overlay.

    Example: fab runbook.rotate-secrets --batch 1 -H host1,host2
    """
    in_swarm = cache(lambda: runbook.uses_swarm(c, inventory))

    def check() -> None:
        (runbook.status if in_swarm() else runbook.store_status)(c, inventory=inventory)

    def replace_key() -> None:
        (runbook.rotate_join_tokens if in_swarm() else runbook.rotate_gossip_key)(c, inventory=inventory)

    runbook.follow(
        [
            runbook.Step("look", "check the swarm or the store", check),
            runbook.Step("gossip-key", "replace a swarm's join tokens, or Consul's gossip key", replace_key),
            runbook.Step(
                "certificates",
                "replace the CA and all certificates",
                lambda: runbook.rotate_certificates(c, inventory=inventory, batch=batch, yes=yes),
            ),
        ],
        from_step,
        dry_run=dry_run,
    )
