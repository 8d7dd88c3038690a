"""Tasks for networks: `networks` shows them, `apply-networks` makes those of the inventory."""

from __future__ import annotations

from invoke.exceptions import Exit

from overweave.networks.declared.plan import Reconciliation
from overweave.remote.steps import LeaveNetwork, RemoveNetwork

from . import output_files
from .executor import FleetContext, Section, cluster_task
from .options import HOSTS, LOCKED_HOSTS, NOT_PROVEN, OptionGroup
from .session import Progress, confirm, open_session, show, write

NOTHING = "nothing to do: all listed networks are as wanted"


@cluster_task(
    name="apply-networks",
    section=Section.CHANGE,
    help={
        "yes": "don't ask before networks are removed and containers disconnected",
        "dry-run": "print the differences and the plan, and end",
        "replace": "replace networks that differ; their listed containers are disconnected for a moment",
    },
)
def apply_networks(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    replace: bool = False,
    dry_run: bool = False,
    yes: bool = False,
    json: str | None = None,
) -> None:
    """
    Make the networks that the inventory lists.

    Makes every network under `networks:`, connects and disconnects its containers without a restart, and
    removes networks that Overweave made and the inventory no longer lists. Networks and connections that
    somebody else made stay. Prints the differences first, and tests the new networks between hosts.

    Example: fab apply-networks --inventory fleet.yml
    """
    # Here, and not above: every other command would wait for these imports at its start.
    from overweave.cli.report import declared_networks_data, declared_networks_text, text
    from overweave.networks.declared import run

    files = output_files.wanted(json=json)
    progress = Progress()
    with open_session(c, **hosts, progress=progress, task="apply-networks", only_looks=dry_run) as session:
        names = session.fleet.names
        if dry_run:
            reconciliation, _ = run.decide(session, run.gather(session), replaces=replace)
            show(
                declared_networks_text.decided(reconciliation, names),
                declared_networks_data.decided(reconciliation),
                json,
            )
            return

        def ask(reconciliation: Reconciliation) -> None:
            console = text.console(stderr=files.on_stdout)
            if reconciliation.plan:
                console.print(declared_networks_text.decided(reconciliation, names))
            else:
                console.print(*declared_networks_text.waiting(reconciliation), NOTHING, sep="\n")
            if losses := _what_ends(reconciliation):
                confirm(losses, yes=yes)

        outcome = run.apply_networks(session, replaces=replace, before=ask)
        for matrix in outcome.proofs.values():
            text.console(stderr=files.on_stdout).print(text.proof(matrix))
        if json:
            write(declared_networks_data.applied(outcome.first, outcome.proofs), json)
        if not outcome.green:
            progress("", "NOT proven")
            raise Exit(code=NOT_PROVEN)
        if not outcome.proofs:
            progress("", "nothing was tested now; `fab validate-overlay --network NAME` tests a network")


def _what_ends(reconciliation: Reconciliation) -> str:
    """Says which networks are removed, and which containers are disconnected; "" for none."""
    gone = [f"{s.name} on {s.host}" for s in reconciliation.plan.steps if isinstance(s, RemoveNetwork)]
    off = [
        f"{s.container} from {s.network_name}"
        for s in reconciliation.plan.steps
        if isinstance(s, LeaveNetwork)
    ]
    parts = [
        *([f"These networks are removed: {', '.join(gone)}."] if gone else []),
        *([f"These containers are disconnected: {', '.join(off)}."] if off else []),
    ]
    return " ".join(parts)


INCOMPLETE = 1
"""Exit code if a host did not report everything."""


@cluster_task(
    section=Section.INSPECT,
    featured=2,
    help={
        "network": "show only this network: its name, or the beginning of its id",
        "tree": "show how each host has them: bridges, endpoints, veth pairs, sandboxes",
    },
    only_looks=True,
)
def networks(
    c: FleetContext,
    hosts: OptionGroup = HOSTS,
    network: str = "",
    tree: bool = False,
    json: str | None = None,
) -> None:
    """
    List the networks of all hosts in one table.

    Shows driver, scope, subnets, VNI, and the number of endpoints on each host. With --tree, shows for each
    host how the kernel has them: bridges or overlay namespaces, endpoints, veth pairs, sandboxes. Marks what
    is wrong. Changes nothing. Exit code 1 if a host did not report everything.

    Example: fab networks -H host1,host2 --tree
    """
    # Here, and not above: every other command would wait for these imports at its start.
    from overweave.cli.report import networks_data, networks_text
    from overweave.networks import overview

    files = output_files.wanted(json=json)
    with open_session(c, **hosts, goes_on=True) as session:
        listing = session.look(
            lambda: overview.list_networks(session, network=network, devices=tree or bool(files.files))
        )
        show(
            networks_text.networks(listing, tree=tree),
            networks_data.networks(listing),
            json,
            session.not_asked,
        )
        if not listing.complete:
            raise Exit(code=INCOMPLETE)
