"""The task that removes the overlay."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from rich.console import Group
from rich.text import Text

from overweave.backends.swarm.staying import describe_staying
from overweave.core.errors import OverweaveError, Unreachable, UsageError
from overweave.core.model import Fleet, Host
from overweave.core.not_asked import unanswered
from overweave.core.wording import comma_list, listed_first
from overweave.hosts import destroy
from overweave.inventory.hosts_option import parse_host
from overweave.networks.declared.plan import without_listed
from overweave.overlay.bench.untune import make_untuning
from overweave.overlay.occupied import describe_stranded
from overweave.overlay.restarts import describe_deleted
from overweave.remote.steps import Plan

from .executor import FleetContext, Section, cluster_task
from .options import HOSTS, Options
from .runner import host_of, start
from .session import Progress, confirm, fleet_of, refuse_alive

DESTROYING = HOSTS.plus("wait_lock", "network", "yes", "dry_run")


@cluster_task(
    section=Section.START,
    featured=6,
    help={"dead": "hosts that are gone for good, with commas"},
)
def destroy_overlay(c: FleetContext, options: Options = DESTROYING, dead: str = "") -> None:
    """
    Remove the overlay, and leave the hosts as they were.

    Removes the network, those that apply-networks made, Consul with its data, the drop-in of docker.service,
    and images that Overweave brought. Refuses while a container of yours is on the network, running or not:
    then nothing is removed. A swarm that you use for anything else stays. With --dead it continues without
    hosts that are gone for good, even if they had the store or managed the swarm.

    Example: fab destroy-overlay -H host1,host2 --yes
    """
    progress = Progress()
    wanted = fleet_of(c, options.inventory, progress, network=options.network)
    gone = [_dead_host(c, options, name, progress) for name in comma_list(dead)]
    names = [host.name for host in gone]
    wanted = replace(wanted, hosts=tuple(host for host in wanted.hosts if host.name not in names))
    # A second run must not go on to the network that the containers have moved to.
    wanted = replace(wanted, network=replace(wanted.network, decided=True))
    if not wanted.hosts:
        raise UsageError("--dead names all hosts", hint="then nothing is left to remove")
    with _advising_dead(wanted, names, options.inventory), start(c, options, progress, among=wanted) as run:
        session = run.session
        make = partial(destroy.make_teardown_without, dead=gone)
        facts = destroy.gather_overlay(session)
        plan = make(session, facts)
        plan = Plan(make_untuning(session, session.fleet.names).stages + plan.stages)
        if not plan:
            run.print("nothing to do: nothing of Overweave is here")
            return
        run.print(Group(run.text_of(plan), *describe_staying(without_listed(facts))))
        for sentence in describe_stranded(facts):
            run.print(Text(f"warning: {sentence}", style="bold yellow"))
        if options.dry_run:
            return
        hosts = listed_first(session.fleet.names, 5)
        question = [f"This removes the overlay from {hosts}."]
        question += [f"Continue only if {', '.join(names)} won't come back."] if names else []
        confirm(" ".join([*question, *describe_deleted(plan)]), yes=options.yes)
        destroy.tear_down(session, plan, make)
        run.print(f"the overlay is removed from {hosts}; Docker stays installed")
        if (store := session.fleet.store).external:
            run.print(
                f"what engines have written under docker/ stays in the Consul at {store.place}: "
                "others may use it"
            )


def _dead_host(c: FleetContext, options: Options, name: str, progress: Progress) -> Host:
    wanted, known = host_of(c, options, name)
    host = known or parse_host(name)
    refuse_alive(c, wanted, host, progress, hint="take it out of --dead")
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
