"""
Patch and reboot hosts, one after the other, while their services run elsewhere.

When: hosts that run services of `up` need updates or a reboot.

What it does: the runbook checks the fleet, and asks once before its first drain. For each host, it then runs
`drain`, the command of `--run` as root, a reboot, and `drain --undo`. [The guide](patch.md) says which
services move.

Where it stops: if the first check fails, if `drain` refuses, if moved data could not come back, if the
command fails, or if the host and its services don't
[recover in time](reference/hosts.md#the-turns-of-maintain-host).

How to undo: `overweave drain HOST --undo --move-data` brings the services back, with their data.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import partial

from overweave.cli import runbook


@runbook.cluster_task(
    name="maintain-host",
    reports_steps=True,
    help={
        "host": "the host to reboot; several with commas, or all",
        "to": "the host that takes the services meanwhile (default: the one that has the fewest)",
        "move-data": "let the services with data move, too",
        "run": "a shell command that runs as root before the reboot, as in 'apt-get -y upgrade'",
        "stay": "leave this service on its host; repeat it for more",
        "move-published": "also move the services that publish a port, and so change their address",
    },
    positional=["host"],
    iterable=["move_data", "stay"],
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
    run: str = "",
    stay: list[str] | None = None,
    move_published: bool = False,
    risk_quorum: bool = False,
) -> None:
    """
    Drain, patch and reboot hosts in turn.

    Example: overweave runbook.maintain-host all --run 'dnf -y upgrade'
    """
    named = runbook.list_hosts(c, host, inventory)
    # A resumed run must keep its order, or it would leave hosts out.
    names = runbook.order_hosts(c, named, inventory) if named[1:] and not from_step else named
    recoveries = {}
    # The first step asks for all commands and reboots. A drain still shows its plan, and asks.
    is_confirmed = yes or from_step in ("", "check")

    def check() -> None:
        runbook.check(c, inventory=inventory)
        if names[1:]:
            runbook.require_undrained(c, names, inventory)
        runbook.confirm_maintenance(names, run, yes=yes)

    def choose_target(name: str) -> str:
        # The host that takes the others' services has its turn, too.
        is_own = to and names[1:] and runbook.list_hosts(c, to, inventory) == [name]
        return "" if is_own else to

    def require_way_back(name: str, *, has_drained: bool = False) -> None:
        if move_data:
            runbook.require_way_back(
                c,
                name,
                inventory,
                move_data=move_data,
                to=choose_target(name),
                stay=stay or (),
                move_published=move_published,
                stay_members=True,
                stay_unvisited=not choose_target(name),
                has_drained=has_drained,
            )

    def spell_out_remedies(name: str, options: list[str], advice: str) -> AbstractContextManager[None]:
        command = ["overweave", "drain", name, *options]
        command += [word for service in move_data or () for word in ("--move-data", service)]
        return runbook.spell_out_remedies(command, ["--move-data", "--risk-quorum"], advice)

    def drain(name: str, *, dry_run: bool = False) -> None:
        options = ["--stay-members", "--move-published"] if move_published else ["--stay-members"]
        options += ["--to", to] if choose_target(name) else ["--stay-unvisited"]
        options += [word for service in stay or () for word in ("--stay", service)]
        with spell_out_remedies(name, options, f"`--stay SERVICE` leaves a service on {name} for the reboot"):
            require_way_back(name)
            runbook.drain(
                c,
                name,
                inventory=inventory,
                to=choose_target(name),
                move_data=move_data,
                stay=stay,
                move_published=move_published,
                stay_members=True,
                stay_unvisited=not choose_target(name),
                yes=yes,
                risk_quorum=risk_quorum,
                dry_run=dry_run,
            )

    def reboot(name: str) -> None:
        with spell_out_remedies(name, ["--undo"], "that also ends the drain, and brings all services back"):
            require_way_back(name, has_drained=True)
        recoveries[name] = runbook.reboot_host(c, name, inventory, yes=is_confirmed, risk_quorum=risk_quorum)

    def undo(name: str) -> None:
        runbook.await_health(c, inventory, recoveries.get(name, ()))
        with spell_out_remedies(name, ["--undo"], "that also ends the drain, and brings all services back"):
            runbook.drain(
                c, name, inventory=inventory, undo=True, move_data=move_data, yes=yes, risk_quorum=risk_quorum
            )

    def list_steps(name: str) -> Iterator[runbook.Step]:
        suffix = f":{name}" if names[1:] else ""
        preview = partial(drain, name, dry_run=True)
        yield runbook.Step(f"drain{suffix}", f"move the services off {name}", partial(drain, name), preview)
        if run:
            patch = partial(
                runbook.patch_host, c, name, run, inventory, yes=is_confirmed, risk_quorum=risk_quorum
            )
            yield runbook.Step(f"patch{suffix}", f"run the command on {name}", patch)
        yield runbook.Step(f"reboot{suffix}", f"reboot {name}", partial(reboot, name))
        yield runbook.Step(f"return{suffix}", "bring the services back, and check them", partial(undo, name))

    steps = [step for name in names for step in list_steps(name)]
    proviso = "" if names == named else f", and with {','.join(names)} in place of {host}"
    first = runbook.Step("check", "check the fleet", check)
    runbook.follow([first, *steps], from_step, dry_run=dry_run, proviso=proviso)
