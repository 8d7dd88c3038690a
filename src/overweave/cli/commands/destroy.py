"""The task that removes the overlay."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from rich.console import Group
from rich.text import Text

from overweave.backends.swarm.user_contents import describe_staying
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.options import HOSTS, Options
from overweave.cli.execution.runner import find_fleet_host, start_run
from overweave.cli.execution.session import Progress, confirm, load_task_fleet, refuse_if_alive
from overweave.cli.report.plan_text import render_lost_names
from overweave.core.errors import OverweaveError, Unreachable, UsageError
from overweave.core.model import Fleet, Host
from overweave.core.not_asked import find_unresponsive_hosts
from overweave.core.wording import join_first_items, split_comma_list
from overweave.hosts import destroy
from overweave.hosts.projects import describe_leftovers
from overweave.inventory.hosts_option import parse_host
from overweave.networks.declared.plan import strip_listed_networks
from overweave.overlay.bench.untune import plan_untuning
from overweave.overlay.engines.python import list_vacated_hosts
from overweave.overlay.engines.restarts import describe_deleted
from overweave.overlay.planning.network_in_use import describe_stranded
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

DESTROY_OPTIONS = HOSTS.plus("wait_lock", "network", "yes", "dry_run")


@cluster_task(
    section=Section.START,
    featured=6,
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
        session = run.session
        make = partial(_plan_teardown, dead=gone)
        facts = destroy.gather_teardown_facts(session)
        plan = make(session, facts)
        plan = Plan(plan_untuning(session, session.fleet.names).stages + plan.stages)
        if not plan:
            run.print("nothing to do: nothing of Overweave is here")
            return
        run.print(Group(run.render_plan(plan), *describe_staying(strip_listed_networks(facts))))
        for sentence in (*describe_stranded(facts), *describe_leftovers(facts)):
            run.print(Text(f"warning: {sentence}", style="bold yellow"))
        if options.dry_run:
            return
        hosts = join_first_items(session.fleet.names, 5)
        question = [f"This removes the overlay from {hosts}."]
        question += [f"Continue only if {', '.join(names)} won't come back."] if names else []
        confirm(" ".join([*question, *describe_deleted(plan)]), yes=options.yes)
        destroy.tear_down(session, plan, make)
        run.print(f"the overlay is removed from {hosts}; Docker stays installed")
        for warning in render_lost_names(facts, plan):
            run.print(warning)
        if (store := session.fleet.store).external:
            run.print(
                f"what engines have written under docker/ stays in the Consul at {store.external_endpoint}: "
                "others may use it"
            )


def _plan_teardown(session: Session, facts: FleetFacts, dead: Sequence[Host]) -> Plan:
    """Plan the teardown. The projects' addresses and the marks of drained hosts go first, while the hosts
    still have Python."""
    plan = destroy.make_teardown_without(session, facts, dead)
    if not (facts.placements or facts.books or any(host.projects.drain for host in facts.hosts.values())):
        return plan
    # Imported late: a fleet without projects does not wait for it.
    from overweave.projects.hosts.addresses import plan_forgetting
    from overweave.projects.hosts.departure import plan_unmarking

    addresses = plan_forgetting(facts, facts.fleet.names, "its networks go")
    marks = plan_unmarking(facts, list_vacated_hosts(facts, facts.fleet.names, plan), "its fleet ends")
    return Plan(addresses.stages + marks.stages + plan.stages)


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
                destroy.format_dead_hosts_hint(wanted.network.name, [*dead, *unreachable], reachable),
            ]
        if inventory:
            # Another inventory may have other machines of these names.
            command = f"destroy-overlay --inventory {shlex.quote(inventory)} --network"
            e.also = [line.replace("destroy-overlay --network", command) for line in e.also]
        raise
