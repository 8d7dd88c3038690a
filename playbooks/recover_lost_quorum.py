"""
Recover Consul after losing most servers.

When: they can't come back. If all are gone, restore or rebuild instead.

Before: give `--from` the server with the most data. Keep lost servers off until their volume
`overweave-consul` is removed: two would elect their own leader.

What it does: continues with that server alone (raft/peers.json), adds empty servers, and proves. No engine
restarts.

Where it stops: if a quorum is alive, another server has more data, or a new one gets no vote.

How to undo: you can't. `repair` and `store-rebuild` restore what only the lost servers had.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="recover-lost-quorum",
    help={"from": "the host whose server survives: the one with the most data"},
)
def recover_lost_quorum(
    c: runbook.FleetContext,
    from_: str,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
) -> None:
    """
    Continue with one server, let others join it, and prove the overlay.

    Example: fab runbook.recover-lost-quorum --from host1 -H host1,host4
    """
    runbook.recover_quorum(c, from_, inventory, yes=yes, dry_run=dry_run)
