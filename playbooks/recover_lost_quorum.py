"""
Recover Consul after losing most servers.

When: most Consul servers are lost, and can't come back. If all servers are gone, use `store-restore` or
`store-rebuild` instead.

Before: keep the lost servers off until you have removed their volume `overweave-consul`, because two of them
would elect a leader of their own.

What it does: the runbook makes the server that `--from` names the only Consul server, by writing
raft/peers.json. It then adds new, empty servers, and proves the network. No Docker engine
restarts.

Where it stops: if Consul still has a quorum, if another server has more data than the one
you chose, or if a new server does not become a voter.

How to undo: you can't undo the recovery. `repair` and `store-rebuild` restore the records that only the lost
servers had.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="recover-lost-quorum",
    reports_steps=True,
    help={
        "from": (
            "the host whose Consul server the store continues from; choose the surviving server with the "
            "most data"
        )
    },
)
def recover_lost_quorum(
    c: runbook.FleetContext,
    from_: str,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Continue with one server, let others join it, and prove the overlay.

    Example: overweave runbook.recover-lost-quorum --from host1 -H host1,host4
    """
    runbook.recover_quorum(c, from_, inventory, yes=yes, risk_quorum=risk_quorum, dry_run=dry_run)
