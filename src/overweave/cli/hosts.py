"""Tasks that add, remove and replace hosts."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from rich.console import Group
from rich.text import Text

from overweave.backends.swarm.managers import promoted
from overweave.cli.report import data, text
from overweave.core.errors import UsageError
from overweave.core.model import Fleet, Host
from overweave.core.wording import comma_list
from overweave.hosts import membership
from overweave.hosts.membership import Change
from overweave.inventory.decode import decode_text
from overweave.inventory.hosts_option import parse_host
from overweave.inventory.yaml_text import lines_of
from overweave.overlay.bench.untune import make_untuning, untune
from overweave.remote.facts.parsing import ip
from overweave.remote.steps import LeaveNetwork, Plan

from . import fleet
from .executor import FleetContext, Section, cluster_task
from .inventory_file import file_of
from .options import CHANGING_NETWORK, GONE, Options
from .overlay import end_with
from .runner import Run, host_of, start
from .session import Progress, refuse_alive

ADDING = CHANGING_NETWORK.plus("install_docker", "open_firewall")
ADDING_OR_SKIPPING = ADDING.plus("skip_unreachable")


@cluster_task(
    section=Section.CHANGE,
    featured=2,
    help={"host": "name of a host of the inventory, or several with commas"},
)
def add_host(c: FleetContext, host: str, options: Options = ADDING_OR_SKIPPING) -> None:
    """
    Add a host to a deployed overlay.

    Works as deploy-overlay does, on the new host alone: only faults of that host stop it. The other hosts get
    one new entry in the list of peers of their boot unit and their monitor. If an engine or a container there
    had to restart, the task refuses. At the end all pairs are tested in both directions.

    Example: fab add-host web4
    """
    typed = {parse_host(word).name: word for word in comma_list(host)}
    # The fleet has the new hosts, even if -H names only the others.
    named = fleet.host_names(c.host_names)
    chosen = c.host_names and [*c.host_names, *(word for name, word in typed.items() if name not in named)]
    wanted = fleet.fleet(
        chosen,
        options.inventory,
        may_be_lab=not c.own_ssh_config,
        network=options.network,
        install_docker=options.install_docker,
        open_firewall=options.open_firewall,
    )
    found = {name: fleet.find(wanted, name) for name in typed}
    names = tuple(dict.fromkeys(known.name for known in found.values() if known))
    missing = [name for name, known in found.items() if known is None]
    if missing or not names:
        raise UsageError(
            f"add-host {host}: the inventory has no host {', '.join(missing)}",
            hint="write it under `hosts:` of the inventory first, or name all hosts with -H",
        )
    with start(c, options, among=wanted) as run:
        if run.skipped and (silent := [name for name in names if name in run.skipped.errors]):
            raise run.skipped.errors[silent[0]]
        if options.dry_run:
            run.show_plan(membership.make_add(run.session, names))
            return

        def before(plan: Plan) -> None:
            if plan:
                run.ask(run.text_of(plan), text.interruptions(plan))

        result = membership.add(run.session, names, before)
        listed = ", ".join(names)
        done = f"added: {listed}" if result.plan else f"nothing to do: {listed} is up to date, and proven"
        _conclude(run, "host-added", names, result, done)


@cluster_task(
    section=Section.CHANGE,
    featured=3,
    help=GONE
    | {
        "host": "its name in the inventory, or its address",
        "dead": "the host is gone for good: don't contact it",
        "disconnect": "disconnect your containers there from the overlay",
    },
)
def remove_host(
    c: FleetContext,
    host: str,
    options: Options = CHANGING_NETWORK,
    dead: bool = False,
    disconnect: bool = False,
    address: str = "",
) -> None:
    """
    Take a host out of the overlay, and leave it as it was.

    Refuses while a container of yours is on the overlay there. Removes what Overweave has put on the host,
    and makes the other hosts forget it; nothing restarts there. With a cluster store, the host's engine
    restarts without the cluster flags, and its registration and endpoints are removed from the store. With
    --dead, only the other hosts change; if the host answers, the task refuses. At the end the other hosts
    are tested.

    Example: fab remove-host web4
    """
    wanted, known = host_of(c, options, host)
    _check_address(address, dead=dead)
    leaving = known or parse_host(host)
    name, progress = leaving.name, Progress()
    if dead:
        among = _without(wanted, leaving)
        refuse_alive(c, wanted, leaving, progress, hint=f"`fab remove-host {name}` removes it properly")
    else:
        among = wanted if known else replace(wanted, hosts=(*wanted.hosts, leaving))
    with start(c, options, progress, among=among) as run:
        session = run.session
        untuning = Plan() if dead else make_untuning(session, [name])
        if options.dry_run:
            plan, _ = (
                membership.make_forget(session, name, known, address=address)
                if dead
                else membership.make_leave(session, name, disconnect=disconnect)
            )
            plan = Plan(untuning.stages + plan.stages)
            run.show(text.plan(plan, among.names), data.plan(plan))
            return

        def before(plan: Plan) -> None:
            if plan := Plan(untuning.stages + plan.stages):
                run.ask(text.plan(plan, among.names), _question(name, plan, dead=dead))
                untune(session, untuning)

        result = (
            membership.forget(session, name, known, before, address=address)
            if dead
            else membership.leave(session, name, before, disconnect=disconnect)
        )
        result = replace(result, plan=Plan(untuning.stages + result.plan.stages))
        done = f"{name} is out of the overlay" if result.plan else f"nothing to do: no host knows {name}"
        if any(other.manager for other in wanted.hosts):
            # Otherwise the next deployment demotes it.
            new = [other for other in promoted(result.plan) if not wanted.host(other).manager]
            done += "".join(f"; set `manager: true` for {other}, which took its place" for other in new)
        if dead and result.plan:
            _recommend_rotation(run, name)
        file = file_of(c.host_names, options.inventory, may_be_lab=not c.own_ssh_config)
        _conclude(run, "host-removed", (name,), result, done + _to_remove(file, known))


@cluster_task(
    section=Section.CHANGE,
    help=GONE | {"host": "its name in the inventory, which the new machine has now"},
)
def replace_host(c: FleetContext, host: str, options: Options = ADDING, address: str = "") -> None:
    """
    Replace a dead host with a new machine.

    Does in one run what remove-host with --dead does for the old machine, and add-host for the new one. The
    new machine may have the old address or another one. It must not have an overlay of Overweave yet.

    Example: fab replace-host web4
    """
    wanted, known = host_of(c, options, host)
    _check_address(address, dead=True)
    if known is None:
        raise UsageError(
            f"replace-host {host}: the inventory has no host {host}",
            hint="the new machine takes the old one's name: give it its address there",
        )
    _without(wanted, known)
    with start(c, options, among=wanted) as run:
        if options.dry_run:
            gone, added, _ = membership.make_replace(run.session, known.name, address=address)
            run.show_plan(Plan(gone.stages + added.stages))
            return

        def before(plan: Plan) -> None:
            if plan:
                run.ask(run.text_of(plan), _question(known.name, plan, dead=True))

        result = membership.swap(run.session, known.name, before, address=address)
        _recommend_rotation(run, f"the old {known.name}")
        _conclude(run, "host-replaced", (known.name,), result, f"replaced: {known.name}")


def _recommend_rotation(run: Run, machine: str) -> None:
    run.progress(
        "", f"the disk of {machine} has the fleet's secrets: `fab runbook.rotate-secrets` replaces them"
    )


def _without(wanted: Fleet, host: Host) -> Fleet:
    """The other hosts. Raises `UsageError` if there are none."""
    if others := tuple(other for other in wanted.hosts if other != host):
        return replace(wanted, hosts=others)
    raise UsageError(
        f"{host.name} is the only host here: the task needs another one", hint="name all hosts of the overlay"
    )


def _check_address(address: str, *, dead: bool) -> None:
    if address and not ip(address):
        raise UsageError(
            f"--address {address}: this is not an IP address",
            hint="give the address that the host's engine advertised: `fab doctor` names it",
        )
    if address and not dead:
        raise UsageError("--address is for a dead host", hint="add --dead if the host is gone for good")


def _question(name: str, plan: Plan, *, dead: bool) -> str:
    parts = [f"This removes {name} from the overlay."]
    if dead:
        parts = [f"Continue only if the old machine {name} does not come back."]
    if off := [f"{s.container} ({s.network_name})" for s in plan.steps if isinstance(s, LeaveNetwork)]:
        parts.append(f"These containers are disconnected: {', '.join(off)}.")
    return " ".join([*parts, text.interruptions(plan)]).strip()


def _to_remove(file: Path | None, known: Host | None) -> str:
    """Says which lines of the inventory name a removed host. We never edit a user's YAML."""
    if file is None or known is None:
        return ""
    lines = lines_of(decode_text(file.read_bytes()), known.name) if file.is_file() else None
    if lines is None:
        return f"; remove it from {file}"
    which = f"line {lines.first}" if lines.first == lines.last else f"lines {lines.first} to {lines.last}"
    if lines.shared:
        return f"; remove {known.name} from {which} of {file}"
    return f"; remove {which} of {file}, which name{'s' * (lines.first == lines.last)} it"


def _conclude(run: Run, kind: str, names: tuple[str, ...], result: Change, done: str) -> None:
    values = data.hosts_changed(kind, names, result.address, result.plan, result.matrix, run.progress.seconds)
    proof = [] if result.matrix is None else [text.proof(result.matrix)]
    run.show(Group(*proof, Text(done)), values)
    if result.matrix is not None:
        end_with(result.matrix, run.progress)
