"""The task that removes the overlay."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from rich.console import Group, RenderableType

from overweave.backends.swarm.user_contents import describe_staying
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation, render_proposal
from overweave.cli.execution.options import HOSTS, Options
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.runner import TaskRun, find_fleet_host, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import load_task_fleet, refuse_if_alive
from overweave.cli.report import data
from overweave.cli.report.serialise import build_json_report
from overweave.core.errors import OverweaveError, Unreachable, UsageError
from overweave.core.model import Fleet, Host
from overweave.core.not_asked import find_unresponsive_hosts
from overweave.core.wording import join_first_items, split_comma_list
from overweave.deploy.declared.plan import strip_listed_networks
from overweave.inventory.hosts_option import parse_host
from overweave.operations.destroy import DestroyOverlay
from overweave.operations.model import Proposal
from overweave.operations.teardown import format_dead_hosts_hint
from overweave.remote.facts.fleet import FleetFacts

DESTROY_OPTIONS = HOSTS.plus("wait_lock", "network", "yes", "dry_run", "json", "risk_quorum")
NOTHING_TO_DO = "nothing to do: nothing of Overweave is here"


@cluster_task(
    section=Section.NETWORKS,
    featured=3,
    help={"dead": "the hosts that are gone for good, separated by commas"},
)
def destroy_overlay(c: FleetContext, options: Options = DESTROY_OPTIONS, dead: str = "") -> None:
    """
    Remove the overlay from all hosts.

    Removes the network, those that apply-networks made, Consul with its data, the drop-in of docker.service,
    and images that Overweave brought. Refuses while a container of yours is on the network, running or not:
    then nothing is removed. A swarm that you use for anything else stays. With --dead it continues without
    hosts that are gone for good, even if they had the store or managed the swarm.

    Example: overweave destroy-overlay -H host1,host2 --yes
    """
    progress = Progress()
    wanted = load_task_fleet(c, options.inventory, progress, network=options.network)
    gone = [_resolve_dead_host(c, options, name, progress) for name in split_comma_list(dead)]
    names = [host.name for host in gone]
    wanted = replace(wanted, hosts=tuple(host for host in wanted.hosts if host.name not in names))
    # A second run must not go on to the network that the containers have moved to.
    wanted = replace(wanted, network=replace(wanted.network, decided=True))
    if not wanted.hosts:
        raise UsageError("--dead names all hosts", hint="then nothing is left to remove")
    with (
        _suggest_dead_option(wanted, names, options.inventory),
        start_run(c, options, progress, among=wanted) as run,
    ):
        outcome = perform_operation(run, DestroyOverlay(tuple(gone)), partial(_render_teardown, run))
        if outcome:
            applied = data.applied_plan_to_json(outcome.applied.plan, None, run.progress.seconds)
            values = build_json_report("overlay-destroyed", hosts=run.session.fleet.names, **applied)
            run.show(_render_result(run, outcome.proposal), values)


def _render_teardown(run: TaskRun, proposal: Proposal[FleetFacts]) -> RenderableType:
    if not proposal.plan:
        return NOTHING_TO_DO
    return Group(render_proposal(run, proposal), *describe_staying(strip_listed_networks(proposal.details)))


def _render_result(run: TaskRun, proposal: Proposal[FleetFacts]) -> RenderableType:
    if not proposal.plan:
        return NOTHING_TO_DO
    fleet = run.session.fleet
    lines: list[RenderableType] = [
        f"the overlay is removed from {join_first_items(fleet.names, 5)}; Docker stays installed",
    ]
    if fleet.store.external:
        endpoint = fleet.store.external_endpoint
        lines.append(
            f"what engines have written under docker/ stays in the Consul at {endpoint}: others may use it"
        )
    return Group(*lines)


def _resolve_dead_host(c: FleetContext, options: Options, name: str, progress: Progress) -> Host:
    """Return the host that ``--dead`` names, and refuse if it answers."""
    wanted, listed_host = find_fleet_host(c, options, name)
    host = listed_host or parse_host(name)
    refuse_if_alive(c, wanted, host, progress, hint="take it out of --dead")
    return host


@contextlib.contextmanager
def _suggest_dead_option(wanted: Fleet, dead: Sequence[str], inventory: str | None) -> Iterator[None]:
    """If the block fails on unreachable hosts, make its error suggest one `destroy-overlay --dead` command
    instead of a hint per host.

    The suggested command also repeats the ``dead`` hosts and the ``inventory`` that the user already gave.
    """
    try:
        yield
    except OverweaveError as e:
        unreachable = [
            name for name, error in find_unresponsive_hosts(e).items() if isinstance(error, Unreachable)
        ]
        reachable = [name for name in wanted.names if name not in unreachable]
        if reachable and len(reachable) < len(wanted.names):
            e.also = [
                *(line for line in e.also if not line.startswith("->")),
                format_dead_hosts_hint(wanted.network.name, [*dead, *unreachable], reachable),
            ]
        if inventory:
            # Another inventory may have other machines of these names.
            command = f"destroy-overlay --inventory {shlex.quote(inventory)} --network"
            e.also = [line.replace("destroy-overlay --network", command) for line in e.also]
        raise
