"""
Upgrade Docker on all hosts, one after the other, while the fleet stays in service.

When: Docker needs another version, and containers on the other hosts must not notice.

Before: choose the version, as in `--to 20.10.24`. Docker 22.06 and later has no cluster store: run `fab
runbook.leave-cluster-store` first. Choose a command that installs it as root and asks nothing: `--by
'DEBIAN_FRONTEND=noninteractive apt-get install -y docker.io=20.10.24+dfsg1-1'`. Try the command on a host
without containers. `fab backends` shows the current versions. With `--dry-run`, the runbook names the known
faults and changes that the new one brings.

What it does: proves the overlay. Then, for each host with another version (those with a server of the store,
or a manager of the swarm, last): asks, runs the command, restarts the engine if the command did not, checks
its version, waits until the gossip is whole again, and proves all pairs. The host's containers stop while its
engine does, and run again afterwards, also those without a restart policy.

Where it stops: if the overlay is red at the start, nothing was changed. Later it stops at the first host
whose command fails, whose engine has the wrong version, or after which the proof is red; the hosts after it
were not touched. Fix that host (`journalctl -u docker` there; `fab doctor`, `fab repair`), and run the same
command again: it skips hosts that have the version, and continues once the overlay is green.

How to undo: the same with the old version: `--to`, and `--by` with a command that installs it.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="engine-upgrade",
    help={
        "to": "the version that engines get; its end may be left out",
        "by": "the shell command that installs it; it runs as root on each host",
    },
)
def engine_upgrade(
    c: runbook.FleetContext,
    to: str,
    by: str,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
) -> None:
    """
    Upgrade one engine at a time, and prove the overlay after each.

    Example: fab runbook.engine-upgrade --to 20.10.24 --by 'apt-get install -y docker.io' -H host1,host2
    """
    runbook.upgrade_engines(c, to, by, inventory, yes=yes, dry_run=dry_run)
