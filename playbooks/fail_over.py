"""
Start a database elsewhere after the loss of its host.

When: the host of a service with data does not answer, and you have a backup. The arguments are the lost host,
the service, its new host, and the backup.

Before: go to the project's folder, as for `up`, and name all hosts, also the lost one.

What it does: the runbook shuts the lost host out, starts the service empty on the other host, and gives
the backup to the command of `--restore` in its container. Clients see the empty database until that is done.
If the lost host is back, the last step removes its old container and adds it again. Otherwise, run the same
command later with `--from-step return`. If your inventory places the service, enter its new host there.

Where it stops: if the host answers, if the service is not placed there, or if the restore fails.

How to undo: the old data stays on the lost host, and `overweave up --place SERVICE=HOST --use-data SERVICE`
goes back to it. What was written since the fail-over is not in it.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="fail-over",
    help={
        "host": "the lost host",
        "service": "the service with data that it had",
        "to": "the host that takes the service",
        "backup": "the backup, a file on this machine",
        "restore": "the shell command that reads the backup in the service's container",
    },
    positional=["host", "service", "to", "backup"],
)
def fail_over(
    c: runbook.FleetContext,
    host: str,
    service: str,
    to: str,
    backup: str,
    restore: str = "",
    inventory: str | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
) -> None:
    """
    Fail a service over, restore its backup, and take its host back.

    Example: overweave runbook.fail-over db1 db db2 db.sql --restore psql
    """

    def start() -> None:
        runbook.require_backup(backup, restore)
        runbook.require_lost_service(c, host, service, inventory)
        runbook.up(
            c,
            inventory=inventory,
            skip_unreachable=True,
            place=[f"{service}={to}"],
            start_empty=[service],
            yes=yes,
        )

    def restore_backup() -> None:
        runbook.feed_service(c, service, restore, backup, inventory, yes=yes)

    def take_back() -> None:
        if not runbook.is_host_up(c, host, inventory):
            runbook.Progress()(host, "next: when it is back, run the same command with --from-step return")
            return
        runbook.add_host(c, host, inventory=inventory, yes=yes)
        # The inventory may still place the service on the lost host.
        runbook.up(c, inventory=inventory, place=[f"{service}={to}"], yes=yes)

    runbook.follow(
        [
            runbook.Step("start", f"shut {host} out, and start the service elsewhere", start),
            runbook.Step("restore", "restore the backup", restore_backup),
            runbook.Step("return", f"add {host} again, if it is back", take_back),
        ],
        from_step,
        dry_run=dry_run,
    )
