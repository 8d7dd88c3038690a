"""
Empty a host, reboot it, and bring its services back.

When: a host that runs services of `up` needs a reboot, as after an update of its kernel.

What it does: the runbook checks the fleet, runs `drain`, reboots the host, waits for it, and runs
`drain --undo`. A service with data moves only with `--move-data`, and stops for both moves.

Where it stops: if the first check fails, if `drain` refuses, or if the host is not back after 15 minutes.

How to undo: `overweave drain HOST --undo`.
"""

from overweave.cli import runbook


@runbook.cluster_task(
    name="maintain-host",
    help={
        "host": "the host to reboot",
        "to": "the host that takes the services meanwhile (default: the one that has the fewest)",
        "move-data": "let the services with data move, too",
    },
    positional=["host"],
    iterable=["move_data"],
)
def maintain_host(
    c: runbook.FleetContext,
    host: str,
    inventory: str | None = None,
    to: str = "",
    move_data: list[str] | None = None,
    yes: bool = False,
    from_step: str = "",
    dry_run: bool = False,
) -> None:
    """
    Drain a host, reboot it, and bring its services back.

    Example: overweave runbook.maintain-host web2 --move-data
    """

    def drain() -> None:
        runbook.drain(c, host, inventory=inventory, to=to, move_data=move_data, yes=yes)

    def undo() -> None:
        runbook.drain(c, host, inventory=inventory, undo=True, move_data=move_data, yes=yes)

    runbook.follow(
        [
            runbook.Step("check", "check the fleet", lambda: runbook.check(c, inventory=inventory)),
            runbook.Step("drain", f"move the services off {host}", drain),
            runbook.Step(
                "reboot", f"reboot {host}", lambda: runbook.reboot_host(c, host, inventory, yes=yes)
            ),
            runbook.Step("return", "bring the services back, and check them", undo),
        ],
        from_step,
        dry_run=dry_run,
    )
