"""Tasks that add, remove and replace hosts."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from rich.console import Group
from rich.text import Text

from overweave.backends.swarm.managers import list_promoted_hosts
from overweave.cli.execution import fleet, printed_commands
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.inventory_file import find_inventory_file
from overweave.cli.execution.options import CHANGING_NETWORK, GONE, Options
from overweave.cli.execution.runner import TaskRun, find_fleet_host, start_run
from overweave.cli.execution.session import Progress, refuse_if_alive
from overweave.cli.report import cuts, data, plan_text, text
from overweave.core.errors import UsageError
from overweave.core.model import Fleet, Host
from overweave.core.printable import to_safe_line
from overweave.core.wording import split_comma_list
from overweave.hosts import membership
from overweave.hosts.deployment import preview_further_networks
from overweave.hosts.membership import MembershipChange
from overweave.hosts.projects import describe_departure
from overweave.inventory.decode import decode_text
from overweave.inventory.hosts_option import expand_host_ranges, parse_host
from overweave.inventory.yaml_text import find_host_lines
from overweave.overlay.bench.untune import apply_untuning, plan_untuning
from overweave.overlay.changes import apply_plan
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.steps import LeaveNetwork, Plan

from .overlay import end_with

NEW_HOST_OPTIONS = CHANGING_NETWORK.plus("install_docker", "open_firewall")
ADD_HOST_OPTIONS = NEW_HOST_OPTIONS.plus("skip_unreachable", "replace_network")


def include_hosts(c: FleetContext, hosts: str) -> None:
    """Add hosts, separated by commas, to a -H that names only the others. That holds for the rest of a
    runbook, and for the commands that it prints."""
    if c.host_names:
        named = fleet.parse_host_names(c.host_names)
        new = {name: word for word in split_comma_list(hosts) if (name := parse_host(word).name) not in named}
        c.host_names = [*c.host_names, *new.values()]
        printed_commands.replace_hosts(c.host_names)


@cluster_task(
    section=Section.CHANGE,
    featured=2,
    help={"host": "the new host's name in the inventory; separate several names with commas"},
)
def add_host(c: FleetContext, host: str, options: Options = ADD_HOST_OPTIONS) -> None:
    """
    Add a host to a deployed overlay.

    Works as deploy-overlay does, on the new host alone: only faults of that host stop it. The other hosts get
    one new entry in the list of peers of their boot unit and their monitor, and a growing swarm makes some of
    them managers. If an engine or a container there had to restart, the task refuses. At the end all pairs
    are tested in both directions.

    Example: overweave add-host web4
    """
    typed = [parse_host(word).name for word in split_comma_list(host)]
    include_hosts(c, host)
    wanted = fleet.load_fleet(
        c.host_names,
        options.inventory,
        may_be_lab=not c.own_ssh_config,
        network=options.network,
        install_docker=options.install_docker,
        open_firewall=options.open_firewall,
    )
    found = {name: fleet.find_host(wanted, name) for name in typed}
    names = tuple(dict.fromkeys(known.name for known in found.values() if known))
    missing = [name for name, known in found.items() if known is None]
    if missing or not names:
        raise UsageError(
            f"add-host {host}: the inventory has no host {', '.join(missing)}",
            hint="write it under `hosts:` of the inventory first, or name all hosts with -H",
        )
    with start_run(c, options, among=wanted) as run:
        if run.skipped and (silent := [name for name in names if name in run.skipped.errors]):
            raise run.skipped.errors[silent[0]]
        replaces = options.replace_network
        if options.dry_run:
            planned = membership.plan_add_hosts(run.session, names, replace_network=replaces)
            further = preview_further_networks(run.session, replace_network=replaces)
            run.show_plan(Plan(planned.stages + further.stages))
            return

        def confirm_plan(plan: Plan) -> None:
            """Show the plan, and ask for confirmation if it interrupts containers."""
            if plan:
                run.ask(run.render_plan(plan), _format_addition_prompt(plan))

        result = membership.add_hosts(run.session, names, confirm_plan, replace_network=replaces)
        listed = ", ".join(names)
        done = f"added: {listed}" if result.plan else f"nothing to do: {listed} is up to date, and proven"
        _show_host_change(run, "host-added", names, result, done)


@cluster_task(
    section=Section.CHANGE,
    help=GONE
    | {
        "host": "the host to remove, given by its name in the inventory or by its address",
        "dead": "the host is gone for good: don't contact it",
        "disconnect": "disconnect your containers there from the overlay, also those of placed services",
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
    Take a host out of the overlay.

    Refuses while a service or a container of yours is there. Removes all that Overweave has put there but
    data, and makes the other hosts forget it; nothing restarts there. With a cluster store, the host's engine
    restarts without the cluster flags, and its registration and endpoints are removed from the store. With
    --dead, only the other hosts change; if the host answers, the task refuses. At the end the other hosts are
    tested.

    Example: overweave remove-host web4
    """
    wanted, known = find_fleet_host(c, options, host)
    _check_address(address, dead=dead)
    leaving = known or parse_host(host)
    name, progress = leaving.name, Progress()
    if dead:
        among = _require_other_hosts(wanted, leaving)
        refuse_if_alive(
            c, wanted, leaving, progress, hint=f"`overweave remove-host {name}` removes it properly"
        )
    else:
        among = wanted if known else replace(wanted, hosts=(*wanted.hosts, leaving))
    with start_run(c, options, progress, among=among) as run:
        session = run.session
        untuning = Plan() if dead else plan_untuning(session, [name])
        if options.dry_run:
            plan, _ = (
                membership.plan_remove_dead_host(session, name, known, address=address)
                if dead
                else membership.plan_remove_live_host(session, name, disconnect=disconnect)
            )
            plan = Plan(untuning.stages + _plan_projects(run, name, dead=dead).stages + plan.stages)
            run.show(
                Group(plan_text.render_plan(plan, among.names), *_render_losses(run, name, dead=dead)),
                data.plan(plan),
            )
            return
        of_projects, losses = Plan(), list[Text]()

        def confirm_and_untune(plan: Plan) -> None:
            """Ask to confirm the removal. Then revert the interface tuning that `overweave bench-overlay
            --tune` left on the host, and take the projects' files off it."""
            nonlocal of_projects
            of_projects, losses[:] = (
                _plan_projects(run, name, dead=dead),
                _render_losses(run, name, dead=dead),
            )
            if plan := Plan(untuning.stages + of_projects.stages + plan.stages):
                preview = Group(plan_text.render_plan(plan, among.names), *losses)
                run.ask(preview, _format_removal_prompt(name, plan, dead=dead))
                apply_untuning(session, untuning)
            if of_projects:
                apply_plan(session, of_projects)

        result = (
            membership.remove_dead_host(session, name, known, confirm_and_untune, address=address)
            if dead
            else membership.remove_live_host(session, name, confirm_and_untune, disconnect=disconnect)
        )
        words = expand_host_ranges(c.host_names)
        gone = {name, leaving.access.address}
        printed_commands.replace_hosts([word for word in words if parse_host(word).name not in gone])
        result = replace(result, plan=Plan(untuning.stages + of_projects.stages + result.plan.stages))
        run.update_translations(result.plan, without=name)
        done = f"{name} is out of the overlay" if result.plan else f"nothing to do: no host knows {name}"
        if any(other.manager for other in wanted.hosts):
            # Otherwise the next deployment demotes it.
            new = [other for other in list_promoted_hosts(result.plan) if not wanted.host(other).manager]
            done += "".join(f"; set `manager: true` for {other}, which took its place" for other in new)
        if dead and result.plan:
            _recommend_rotation(run, name)
        file = find_inventory_file(c.host_names, options.inventory, may_be_lab=not c.own_ssh_config)
        done = "".join(f"{loss.plain}\n" for loss in losses) + done
        _show_host_change(
            run, "host-removed", (name,), result, done + _format_inventory_edit_hint(file, known)
        )


@cluster_task(
    section=Section.CHANGE,
    help=GONE | {"host": "the dead host's name, whose inventory entry must now describe the new machine"},
)
def replace_host(c: FleetContext, host: str, options: Options = NEW_HOST_OPTIONS, address: str = "") -> None:
    """
    Replace a dead host with a new machine.

    Does in one run what remove-host with --dead does for the old machine, and add-host for the new one. The
    new machine may have the old address or another one. It must not have an overlay of Overweave yet.

    Example: overweave replace-host web4
    """
    wanted, known = find_fleet_host(c, options, host)
    _check_address(address, dead=True)
    if known is None:
        raise UsageError(
            f"replace-host {host}: the inventory has no host {host}",
            hint="the new machine takes the old one's name: give it its address there",
        )
    _require_other_hosts(wanted, known)
    with start_run(c, options, among=wanted) as run:
        if options.dry_run:
            gone, added, _ = membership.plan_replace_host(run.session, known.name, address=address)
            run.show_plan(Plan(gone.stages + added.stages))
            return

        def confirm_plan(plan: Plan) -> None:
            """Show the plan, and ask the user to confirm that the old machine won't return."""
            if plan:
                preview = Group(run.render_plan(plan), *_render_losses(run, known.name, dead=True))
                run.ask(preview, _format_removal_prompt(known.name, plan, dead=True))

        result = membership.replace_dead_host(run.session, known.name, confirm_plan, address=address)
        _recommend_rotation(run, f"the old {known.name}")
        _show_host_change(run, "host-replaced", (known.name,), result, f"replaced: {known.name}")


def _plan_projects(run: TaskRun, host: str, *, dead: bool) -> Plan:
    """Plan what becomes of the projects on a host that leaves. Those of a dead one stay in `check`'s
    report."""
    if dead or not run.session.found.placements:
        return Plan()
    # Imported late: a fleet without projects does not wait for it.
    from overweave.projects.hosts.departure import plan_departure

    return plan_departure(run.session.found, host)


def _render_losses(run: TaskRun, host: str, *, dead: bool) -> list[Text]:
    sentences = describe_departure(run.session.found, host, is_dead=dead)
    return [Text(to_safe_line(sentence, 500), style="bold yellow") for sentence in sentences]


def _recommend_rotation(run: TaskRun, machine: str) -> None:
    """Advise the user to rotate the fleet's secrets, because the dead machine's disk still has them."""
    run.progress(
        "", f"the disk of {machine} has the fleet's secrets: `overweave runbook.rotate-secrets` replaces them"
    )


def _require_other_hosts(wanted: Fleet, host: Host) -> Fleet:
    """Return the fleet without this host. Raises `UsageError` if no host is left."""
    if others := tuple(other for other in wanted.hosts if other != host):
        return replace(wanted, hosts=others)
    raise UsageError(
        f"{host.name} is the only host here: the task needs another one", hint="name all hosts of the overlay"
    )


def _check_address(address: str, *, dead: bool) -> None:
    """Raise `UsageError` if --address is not an IP address, or is given for a host that is not dead."""
    if address and not normalize_ip(address):
        raise UsageError(
            f"--address {address}: this is not an IP address",
            hint="give the address that the host's engine advertised: `overweave doctor` names it",
        )
    if address and not dead:
        raise UsageError("--address is for a dead host", hint="add --dead if the host is gone for good")


def _format_addition_prompt(plan: Plan) -> str:
    """Return what to confirm before hosts are added. As in a deployment, an idle engine restarts unasked."""
    return f"{plan_text.format_restart_prompt(plan)} {cuts.format_cut_warning(plan)}".strip()


def _format_removal_prompt(name: str, plan: Plan, *, dead: bool) -> str:
    """Return the warning to confirm before the host ``name`` is removed. ``dead`` means that the user has
    declared it lost for good."""
    parts = [f"This removes {name} from the overlay."]
    if dead:
        parts = [f"Continue only if the old machine {name} does not come back."]
    if disconnected := [
        f"{s.container} ({s.network_name})" for s in plan.steps if isinstance(s, LeaveNetwork)
    ]:
        parts.append(f"These containers are disconnected: {', '.join(disconnected)}.")
    return " ".join([*parts, plan_text.describe_interruptions(plan)]).strip()


def _format_inventory_edit_hint(file: Path | None, removed_host: Host | None) -> str:
    """Return a clause that tells the user where to delete a removed host from the inventory ``file``; ""
    without a file or a host.

    That is left to the user because Overweave never edits a user's YAML.
    """
    if file is None or removed_host is None:
        return ""
    lines = find_host_lines(decode_text(file.read_bytes()), removed_host.name) if file.is_file() else None
    if lines is None:
        return f"; remove it from {file}"
    line_range = (
        f"line {lines.first}" if lines.first == lines.last else f"lines {lines.first} to {lines.last}"
    )
    if lines.shared:
        return f"; remove {removed_host.name} from {line_range} of {file}"
    return f"; remove {line_range} of {file}, which name{'s' if lines.first == lines.last else ''} it"


def _show_host_change(
    run: TaskRun, kind: str, names: tuple[str, ...], result: MembershipChange, summary: str
) -> None:
    """Report that hosts were added, removed or replaced; ``kind`` is the JSON report's type. Raises `Exit` if
    the connectivity test failed."""
    values = data.host_change_to_json(
        kind, names, result.address, result.plan, result.matrix, run.progress.seconds
    )
    proof = [] if result.matrix is None else [text.render_proof(result.matrix)]
    run.show(Group(*proof, Text(summary)), values)
    if result.matrix is not None:
        end_with(result.matrix, run.progress)
