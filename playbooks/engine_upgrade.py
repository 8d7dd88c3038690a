"""
Upgrade Docker host by host.

When: you need another Docker version, and can't take all hosts out of service at once.

Before: test the upgrade command that you pass as `--by`. It runs as root and must not prompt. If Docker uses
Consul or etcd as its cluster store, move to a swarm before you upgrade to Docker 23.

What it does: for each host, the runbook asks for confirmation, runs your upgrade command, restarts Docker as
[rolling-engine-restart](#rolling-engine-restart) does, and checks its version.

Where it stops: if your upgrade command fails, Docker has the wrong version afterwards, the proof fails, or a
container that was healthy does not pass its check again. A rerun skips the hosts that are already upgraded.

How to undo: run the runbook again with the old Docker version.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="engine-upgrade",
    reports_steps=True,
    help={
        "to": "the Docker version to upgrade to; a prefix such as 28 is enough",
        "by": "the shell command that installs this version; it runs as root on each host",
    },
)
def engine_upgrade(
    c: runbook.FleetContext,
    to: str,
    by: str,
    inventory: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Upgrade one engine at a time, and prove the overlay after each.

    Example: overweave runbook.engine-upgrade --to 28 --by 'sh /root/upgrade.sh'
    """
    runbook.upgrade_engines(c, to, by, inventory, yes=yes, dry_run=dry_run, risk_quorum=risk_quorum)
