"""The task that removes the overlay."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from overweave.backends.swarm.staying import describe_staying
from overweave.cli.report import text
from overweave.core.errors import OverweaveError, Refused, Unreachable, UsageError
from overweave.core.model import Fleet, Host
from overweave.core.not_asked import unanswered
from overweave.hosts import destroy, destroy_dead
from overweave.inventory.hosts_option import parse_host
from overweave.networks.declared.removal import without_listed
from overweave.overlay.bench.untune import make_untuning
from overweave.overlay.restarts import told_of_deleted
from overweave.remote.steps import Plan

from . import fleet
from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, OptionGroup
from .runner import start
from .session import Progress, answers, confirm, fleet_of


@cluster_task(
    name="destroy-overlay",
    section=Section.START,
    featured=5,
    help={"dead": "hosts that are gone for good, with commas"},
)
def destroy_overlay(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    network: str | None = None,
    yes: bool = False,
    dry_run: bool = False,
    dead: str = "",
) -> None:
    """
    Remove the overlay, and leave the hosts as they were.

    Removes the network, those that apply-networks made, Consul with its data, the drop-in of docker.service,
    and images that Overweave brought. Refuses while a container of yours is on the network, running or not:
    then nothing is removed. A swarm that you use for anything else stays. With --dead it continues without
    hosts that are gone for good, even if they had the store or managed the swarm.

    Example: fab destroy-overlay -H host1,host2 --yes
    """
    progress = Progress()
    wanted = fleet_of(c, hosts["inventory"], progress, network=network)
    gone = [
        _dead_host(c, name.strip(), hosts["inventory"], progress) for name in dead.split(",") if name.strip()
    ]
    names = [host.name for host in gone]
    wanted = replace(wanted, hosts=tuple(host for host in wanted.hosts if host.name not in names))
    if not wanted.hosts:
        raise UsageError("--dead names all hosts", hint="then nothing is left to remove")
    with (
        _advising_dead(wanted, names, hosts["inventory"]),
        start(c, "destroy-overlay", hosts, dry_run, progress=progress, among=wanted) as run,
    ):
        session = run.session
        make = partial(destroy_dead.make_teardown, dead=gone)
        facts = destroy.gather_overlay(session)
        plan = make(session, facts)
        plan = Plan(make_untuning(session, session.fleet.names).stages + plan.stages)
        if not plan:
            text.console().print("nothing to do: nothing of Overweave is here")
            return
        text.console().print(text.plan(plan, session.fleet.names))
        for line in describe_staying(without_listed(facts)):
            text.console().print(line)
        if dry_run:
            return
        question = [f"This removes the overlay from {_some_hosts(session.fleet)}."]
        question += [f"Continue only if {', '.join(names)} won't come back."] if names else []
        confirm(" ".join([*question, *told_of_deleted(plan)]), yes=yes)
        destroy.tear_down(session, plan, make)
        text.console().print(f"the overlay is removed from {_some_hosts(session.fleet)}")
        if (store := session.fleet.store).external:
            text.console().print(
                f"what engines have written under docker/ stays in the Consul at {store.place}: "
                "others may use it"
            )


def _dead_host(c: FleetContext, name: str, inventory: str | None, progress: Progress) -> Host:
    """Raises `Refused` if it answers: all that a deployment made would stay on it."""
    wanted, known = fleet.with_host(c.host_names, name, inventory, may_be_lab=not c.own_ssh_config)
    host = known or parse_host(name)
    progress(host.name, "checking whether it answers over ssh")
    if answers(c, replace(wanted, hosts=(host,))):
        raise Refused("the host is not dead: it answers by ssh", host=host.name, hint="take it out of --dead")
    return host


@contextlib.contextmanager
def _advising_dead(wanted: Fleet, dead: Sequence[str], inventory: str | None) -> Iterator[None]:
    """Advise one command for hosts that can't be reached, instead of one for each."""
    try:
        yield
    except OverweaveError as e:
        silent = [name for name, error in unanswered(e).items() if isinstance(error, Unreachable)]
        left = [name for name in wanted.names if name not in silent]
        if left and len(left) < len(wanted.names):
            e.also = [
                *(line for line in e.also if not line.startswith("->")),
                destroy.if_gone(wanted.network.name, [*dead, *silent], left),
            ]
        if inventory:
            # Another inventory may have other machines of these names.
            named = f"destroy-overlay --inventory {shlex.quote(inventory)} --network"
            e.also = [line.replace("destroy-overlay --network", named) for line in e.also]
        raise


def _some_hosts(wanted: Fleet) -> str:
    names = ", ".join(wanted.names[:5])
    return names if len(wanted.names) <= 5 else f"{names} and {len(wanted.names) - 5} more"
