"""
Upgrade Docker host by host.

When: the fleet must stay in service.

Before: test the `--by` command, which runs as root and must not prompt. `--dry-run` lists the new version's
advisories. Leave a cluster store before Docker 23.

What it does: per host, managers and servers last: asks, runs the command, restarts the engine, checks its
version, and proves all pairs. Containers start again, whatever their restart policy.

Where it stops: at a failed command, a wrong version or a red proof. A rerun skips upgraded hosts.

How to undo: run it with the old version.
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

    Example: fab runbook.engine-upgrade --to 28 --by 'sh /root/upgrade.sh'
    """
    runbook.upgrade_engines(c, to, by, inventory, yes=yes, dry_run=dry_run)
