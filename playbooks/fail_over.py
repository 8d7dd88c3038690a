"""
Start a database elsewhere after the loss of its host.

When: the host of a service with data does not answer, and you have a backup.

Before: name all hosts, also the lost one, and go to the project's folder. [The guide](fail-over.md) says why,
what the restore command must do, and what you do afterwards.

What it does: the runbook checks the backup, shuts the lost host out, and restores the service on the other
host. No job runs, and all services keep their versions. Its last step, `return`, adds the lost host again if
that is back.

Where it stops: if the host answers, or if the service was not there. It also
[refuses](reference/hosts.md#fail-over) a backup that is not whole, a command that would skip errors, and a
service that has its data on a host that answers. It fails if the restore fails or changes nothing.

How to undo: the old data stays on the lost host, and `overweave up --place SERVICE=HOST --use-data SERVICE`
goes back to it. What was written since the fail-over is not in it.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="fail-over",
    reports_steps=True,
    help=runbook.PROJECT_HELP
    | runbook.INSTRUCTION_HELP
    | {
        "host": "the lost host",
        "service": "the service with data that it had",
        "to": "the host that takes the service",
        "backup": "the backup, a file on this machine",
        "restore": "the shell command that reads the backup in the service's container",
        "skip-backup-check": "restore even an empty, cut off or damaged backup, and by any command",
        "set-aside": "replace the data in use by the backup, and keep it; the refusal names the value",
        "skip-unreachable": "has no effect: the fail-over always goes on without the hosts that don't answer",
    },
    positional=["host", "service", "to", "backup"],
    iterable=["compose", "env_file"],
    groups=["instructions"],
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
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    instructions: runbook.Instructions = runbook.INSTRUCTIONS,
    skip_unreachable: bool = False,
    skip_backup_check: bool = False,
    set_aside: str = "",
    risk_quorum: bool = False,
) -> None:
    """
    Fail a service over, restore its backup, and take its host back.

    The command must stop at an error. Without --restore, the runbook names one that fits the backup.

    Example: overweave runbook.fail-over db1 db db2 db.sql --restore "$RESTORE"
    """
    selection = runbook.Selection(compose, project, env_file)

    def check_backup() -> None:
        runbook.require_backup(backup, restore, skip_check=skip_backup_check)

    def restore_backup() -> None:
        runbook.restore_elsewhere(
            c,
            host,
            service,
            to,
            backup,
            restore,
            selection=selection,
            instructions=instructions,
            inventory=inventory,
            yes=yes,
            dry_run=dry_run,
            skip_backup_check=skip_backup_check,
            set_aside=set_aside,
            risk_quorum=risk_quorum,
        )

    def take_back() -> None:
        if not runbook.is_host_up(c, host, inventory):
            runbook.Progress()(host, "next: when it is back, run the same command with --from-step return")
            return
        runbook.add_host(c, host, inventory=inventory, yes=yes, risk_quorum=risk_quorum)
        runbook.catch_up(c, inventory, yes=yes, risk_quorum=risk_quorum)

    steps = [
        runbook.Step("check", "check the backup", check_backup),
        runbook.Step("restore", f"shut {host} out, and restore the backup on {to}", restore_backup),
        runbook.Step("return", f"add {host} again, if it is back", take_back),
    ]
    runbook.follow(steps, from_step, dry_run=dry_run)
    if dry_run and from_step != "return":
        restore_backup()
