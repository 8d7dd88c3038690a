"""Tasks for networks: `networks` shows them, `apply-networks` makes those of the inventory."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from invoke.exceptions import Exit
from rich.console import Group

from overweave.checks.gather import gather_facts
from overweave.cli.execution import output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import READING, RESTARTING, Options, exit_unless
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import text
from overweave.cli.report.networks.compose import projects_to_json
from overweave.core.compose import ComposeProject
from overweave.core.errors import Refused, UsageError
from overweave.deploy.declared.plan import Reconciliation
from overweave.deploy.declared.selection import NetworkSelection
from overweave.fleet.networks import find_fleet_networks

if TYPE_CHECKING:
    from overweave.operations.model import Outcome, Proposal
    from overweave.operations.networks import Proofs

APPLY_OPTIONS = RESTARTING.plus("skip_unreachable")
NOTHING_TO_DO = "nothing to do: all listed networks are as wanted"


@cluster_task(
    section=Section.NETWORKS,
    iterable=["compose", "remove", "external"],
    help={
        "remove": "remove a Compose project's networks, one of them, or an external network; may be repeated",
        "external": "create this network on all hosts, for `external: true` in Compose; may be repeated",
        "yes": "don't ask before networks are removed and containers disconnected",
        "dry-run": "print the plan and how the networks differ from the inventory, and change nothing",
        "replace": "recreate networks that differ, and adopt local bridges; briefly disconnects "
        "containers, and restarts those that may remember addresses, and engines that have a cluster store",
    },
)
def apply_networks(
    c: FleetContext,
    options: Options = APPLY_OPTIONS,
    replace: bool = False,
    compose: list[str] | None = None,
    remove: list[str] | None = None,
    external: list[str] | None = None,
) -> None:
    """
    Make the networks that the inventory lists.

    Makes every network under `networks:`, connects and disconnects its containers without a restart, and
    removes networks that Overweave made and the inventory no longer lists. Networks and connections that
    somebody else made stay. Prints the differences first, and tests the new networks between hosts.

    Also makes the networks of Compose projects, and external ones. These stay until --remove names them.

    Example: overweave apply-networks --inventory fleet.yml
    """
    # Imported late: each of the two tasks would wait for the modules of the other.
    from overweave.cli.execution.operations import perform_operation
    from overweave.cli.report.networks import declared_networks
    from overweave.operations.networks import ApplyNetworks

    external_names = (external,) if isinstance(external, str) else tuple(external or ())
    _check_external_names(external_names, remove or ())
    with start_run(c, options) as run:
        names = run.session.fleet.names
        projects = run.read_projects(compose)
        selection = NetworkSelection(
            projects,
            run.session.fleet.networks is not None,
            tuple(remove or ()),
            external=external_names,
            restarts=replace,
        )
        if not (
            selection.listed
            or projects
            or remove
            or external
            or find_fleet_networks(gather_facts(run.session))
        ):
            raise UsageError(
                "the inventory lists no networks",
                hint="see `overweave inventory-example`; `networks: {}` removes those that were made",
            )
        outcome = perform_operation(
            run,
            ApplyNetworks(selection, replace),
            lambda proposal: declared_networks.render_reconciliation(proposal.details, names),
            lambda proposal: (
                declared_networks.networks_plan_to_json(proposal.details) | projects_to_json(projects)
            ),
            after_showing=partial(_conclude_proposal, run),
        )
        if outcome:
            _report_networks(run, outcome, projects)
        run.conclude_visits()
        run.print_next_commands(projects)


def _conclude_proposal(run: TaskRun, proposal: Proposal[Reconciliation]) -> None:
    """Print a proposal's warnings. Raises `Exit` if the report of a dry run has named refusals."""
    from overweave.deploy.declared.run import show_warnings

    show_warnings(run.session, proposal.details, proposal.findings)
    if proposal.refusal:
        raise Exit(code=Refused.exit_code)


def _report_networks(
    run: TaskRun, outcome: Outcome[Reconciliation, Proofs], projects: tuple[ComposeProject, ...]
) -> None:
    """Show the proofs of the networks. Raises `Exit` unless all are green."""
    from overweave.cli.report import data
    from overweave.cli.report.networks import declared_networks

    decided = outcome.proposal.details
    proofs = outcome.applied.result
    if not decided.plan:
        _conclude_proposal(run, outcome.proposal)
        run.print(Group(*declared_networks.render_missing_containers(decided), NOTHING_TO_DO))
    for matrix in proofs.values():
        run.print(text.render_proof(matrix))
    output_files.write_json(
        declared_networks.applied_networks_to_json(decided, proofs)
        | projects_to_json(projects)
        | {"findings": [*map(data.finding_to_json, outcome.findings)]},
        run.options.json,
    )
    is_green = all(matrix.green for matrix in proofs.values())
    if not is_green:
        run.progress("", "NOT proven")
    elif not proofs:
        run.progress(
            "", "nothing was tested now; `overweave validate-overlay --network NAME` tests a network"
        )
    if decided.harmed:
        run.progress("", "next: `overweave repair` restarts the engines that have left an overlay")
    exit_unless(is_green)


def _check_external_names(names: Sequence[str], removed: Sequence[str]) -> None:
    """Raise `UsageError` for a name that --external can't create."""
    for name in names:
        # Imported late: a run without an inventory need not wait for its schema.
        from overweave.core.declared_networks import PREDEFINED_NETWORKS
        from overweave.inventory.values import NAME_PATTERN

        if not re.fullmatch(NAME_PATTERN, name) or name in PREDEFINED_NETWORKS:
            hint = "take up to 63 letters, digits, '.', '_' and '-', and none of Docker's own names"
            raise UsageError(f"--external: a network across hosts can't be called {name!r}", hint=hint)
        if name in removed:
            raise UsageError(f"both --external and --remove name {name}", hint="leave one of them out")


@cluster_task(
    section=Section.INSPECT,
    help={
        "network": "show only this network: its name, or the beginning of its id",
        "tree": (
            "show each host's networks as a tree of bridges, endpoints, veth pairs and container namespaces"
        ),
    },
    read_only=True,
)
def networks(c: FleetContext, options: Options = READING, network: str = "", tree: bool = False) -> None:
    """
    List the networks of all hosts in one table.

    Shows driver, scope, subnets, VNI, and the number of endpoints on each host. With --tree, shows for each
    host how the kernel has them: bridges or overlay namespaces, endpoints, veth pairs, sandboxes. Marks what
    is wrong. Anchors are left out, except with --verbose. Changes nothing. Exit code 1 if a host did not
    report everything.

    Example: overweave networks -H host1,host2 --tree
    """
    from overweave.cli.report.networks import networks_data, networks_text
    from overweave.traffic.networks import overview

    with start_run(c, options, skip_unreachable=True) as run:
        listing = run.gather(overview.list_networks, network=network, devices=tree or bool(options.json))
        run.show(networks_text.render_networks(listing, tree=tree), networks_data.networks_to_json(listing))
        exit_unless(listing.complete)
