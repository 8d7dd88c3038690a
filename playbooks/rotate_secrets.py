"""
Replace the fleet's CA, certificates and keys.

When: the hosts' keys or certificates may have leaked.

Before: name all hosts of the network. A host that you leave out would be locked out.

What it does: the runbook checks the hosts' health. It runs `rotate-join-tokens` in a swarm, or
`rotate-gossip-key` with Consul, and replaces the key that the monitors share. It then runs
`rotate-certificates`, which also replaces the WireGuard keys, and with Consul may restart Docker engines. A
swarm's unlock key stays, because you would have to save the new key; use `rotate-unlock-key` for that. A
routed network has no certificates, so its agents, monitors and tunnel just get new keys, and nothing
restarts.

Where it stops: if the swarm or the cluster store is unhealthy, or if a host fails the
health gate. With Consul, `overweave deploy-overlay` finishes an interrupted rotation.

How to undo: you can't.
"""

from functools import cache

from overweave.cli import runbook


@runbook.cluster_task(name="rotate-secrets", reports_steps=True)
def rotate_secrets(
    c: runbook.FleetContext,
    inventory: str | None = None,
    batch: str = "",
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Replace the fleet's keys, join tokens and certificates, and prove the overlay.

    Example: overweave runbook.rotate-secrets --batch 1 -H host1,host2
    """
    backend = cache(lambda: runbook.find_backend(c, inventory))

    def check() -> None:
        (runbook.status if backend() in ("swarm", "routed") else runbook.store_status)(c, inventory=inventory)

    def replace_keys() -> None:
        if backend() == "swarm":
            runbook.rotate_join_tokens(c, inventory=inventory)
        elif backend() == "consul":
            runbook.rotate_gossip_key(c, inventory=inventory)
        runbook.rotate_agent_keys(c, inventory, tunnel=backend() == "routed")

    def replace_certificates() -> None:
        if backend() == "routed":
            runbook.prove(c, inventory)
        else:
            runbook.rotate_certificates(c, inventory=inventory, batch=batch, yes=yes, risk_quorum=risk_quorum)

    runbook.follow(
        [
            runbook.Step("look", "check the swarm, the store or the agents", check),
            runbook.Step("gossip-key", "replace the join tokens and the keys that hosts share", replace_keys),
            runbook.Step(
                "certificates", "replace the CA and any certificates, and prove", replace_certificates
            ),
        ],
        from_step,
        dry_run=dry_run,
    )
