"""Tasks that add, remove and replace hosts."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from rich.console import Group
from rich.text import Text

from overweave.backends.swarm.managers import list_promoted_hosts
from overweave.cli.execution import fleet, printed_commands
from overweave.cli.execution.conclusions import end_with
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.inventory_file import find_inventory_file
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import GONE, RESTARTING_NETWORK, Options
from overweave.cli.execution.plan_warnings import announce_warnings
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.runner import TaskRun, find_fleet_host, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import refuse_if_alive
from overweave.cli.report import data, text
from overweave.core.errors import UsageError
from overweave.core.model import Fleet, Host
from overweave.core.wording import split_comma_list
from overweave.inventory.decode import decode_text
from overweave.inventory.hosts_option import expand_host_ranges, parse_host
from overweave.inventory.yaml_text import find_host_lines
from overweave.operations.hosts import AddHosts, RemoveDeadHost, RemoveHost, ReplaceHost
from overweave.operations.model import Details, Outcome, Result
from overweave.remote.facts.base.parsing import normalize_ip

NEW_HOST_OPTIONS = RESTARTING_NETWORK.plus("install_docker", "open_firewall", "no_encrypt")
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
    section=Section.NETWORKS,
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

    If the new host is the first to bring a public address, the others move into the encrypted tunnel before
    it joins.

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
        no_encrypt=options.no_encrypt,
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
        if outcome := perform_operation(run, AddHosts(names, options.replace_network)):
            listed = ", ".join(names)
            done = f"added: {listed}"
            if not outcome.applied.plan:
                done = f"nothing to do: {listed} is up to date, and proven"
            _show_host_change(run, "host-added", names, outcome, done)


@cluster_task(
    section=Section.NETWORKS,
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
    options: Options = RESTARTING_NETWORK,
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
    operation = RemoveDeadHost(name, known, address) if dead else RemoveHost(name, disconnect)
    with start_run(c, options, progress, among=among) as run:
        if not (outcome := perform_operation(run, operation)):
            return
        # A host that nobody knows any more has no plan, but projects may still miss it.
        announce_warnings(run, outcome.proposal.warnings)
        words = expand_host_ranges(c.host_names)
        gone = {name, leaving.access.address}
        printed_commands.replace_hosts([word for word in words if parse_host(word).name not in gone])
        if dead and outcome.applied.plan:
            _recommend_rotation(run, name)
        file = find_inventory_file(c.host_names, options.inventory, may_be_lab=not c.own_ssh_config)
        done = _summarize_removal(wanted, name, outcome) + _format_inventory_edit_hint(file, known)
        _show_host_change(run, "host-removed", (name,), outcome, done, outcome.applied.result)


@cluster_task(
    section=Section.NETWORKS,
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
        if outcome := perform_operation(run, ReplaceHost(known.name, address)):
            _recommend_rotation(run, f"the old {known.name}")
            done = f"replaced: {known.name}"
            _show_host_change(run, "host-replaced", (known.name,), outcome, done, outcome.applied.result)


def _summarize_removal(wanted: Fleet, name: str, outcome: Outcome[str, str]) -> str:
    """Say what has become of a host and of its role."""
    plan = outcome.applied.plan
    done = f"{name} is out of the overlay" if plan else f"nothing to do: no host knows {name}"
    if any(other.manager for other in wanted.hosts):
        # Otherwise the next deployment demotes it.
        new = [other for other in list_promoted_hosts(plan) if not wanted.host(other).manager]
        done += "".join(f"; set `manager: true` for {other}, which took its place" for other in new)
    return done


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
    run: TaskRun,
    kind: str,
    names: tuple[str, ...],
    outcome: Outcome[Details, Result],
    summary: str,
    address: str = "",
) -> None:
    """Report that hosts were added, removed or replaced; ``kind`` is the JSON report's type, and ``address``
    that of a host that has left. Raises `Exit` if the connectivity test failed."""
    matrix = outcome.proof
    values = data.host_change_to_json(
        kind, names, address, outcome.applied.plan, matrix, run.progress.seconds
    )
    proof = [] if matrix is None else [text.render_proof(matrix)]
    run.show(Group(*proof, Text(summary)), values)
    if matrix is not None:
        end_with(matrix, run.progress)
