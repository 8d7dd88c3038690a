"""Tasks for networks: `networks` shows them, `apply-networks` makes those of the inventory."""

from __future__ import annotations

import re
from collections.abc import Sequence

from invoke.exceptions import Exit
from rich.console import Group

from overweave.cli.execution import output_files
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.options import CHANGING, READING, Options, exit_unless
from overweave.cli.execution.runner import start_run
from overweave.cli.report import plan_text, text
from overweave.cli.report.networks.compose import projects_to_json
from overweave.core.errors import Refused, UsageError
from overweave.networks.declared.plan import Reconciliation
from overweave.networks.declared.selection import NetworkSelection
from overweave.overlay.fleet_networks import find_fleet_networks
from overweave.overlay.gather import gather_facts
from overweave.remote.steps import LeaveNetwork, RemoveNetwork

APPLY_OPTIONS = CHANGING.plus("skip_unreachable")
NOTHING_TO_DO = "nothing to do: all listed networks are as wanted"


@cluster_task(
    section=Section.CHANGE,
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
    from overweave.cli.commands.overlay import NetworkVisits
    from overweave.cli.report import data
    from overweave.cli.report.networks import declared_networks
    from overweave.networks.declared.run import apply_networks, gather_network_state, plan_and_check_networks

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
        if options.dry_run:
            decided, _ = plan_and_check_networks(
                run.session,
                gather_network_state(run.session, selection),
                replaces=replace,
                selection=selection,
            )
            run.show(
                declared_networks.render_reconciliation(decided, names),
                declared_networks.networks_plan_to_json(decided) | projects_to_json(projects),
            )
            for note in decided.notes:
                run.progress("", f"warning: {note}")
            if decided.refused:
                raise Exit(code=Refused.exit_code)
            run.print_next_commands(projects)
            return

        visits = NetworkVisits(run)

        def confirm_changes(decided: Reconciliation) -> None:
            """Show the planned changes, and ask before networks are removed or containers disconnected."""
            nothing = Group(*declared_networks.render_missing_containers(decided), NOTHING_TO_DO)
            run.ask(
                declared_networks.render_reconciliation(decided, names) if decided.plan else nothing,
                _describe_losses(decided),
            )
            visits.visit_before(decided.plan)

        outcome = apply_networks(run.session, replaces=replace, before=confirm_changes, selection=selection)
        run.update_translations(outcome.first.plan)
        if outcome.green:
            visits.visit_after()
        for matrix in outcome.proofs.values():
            run.print(text.render_proof(matrix))
        output_files.write_json(
            declared_networks.applied_networks_to_json(outcome.first, outcome.proofs)
            | projects_to_json(projects)
            | {"findings": [*map(data.finding_to_json, visits.findings)]},
            options.json,
        )
        if not outcome.green:
            run.progress("", "NOT proven")
        elif not outcome.proofs:
            run.progress(
                "", "nothing was tested now; `overweave validate-overlay --network NAME` tests a network"
            )
        if outcome.first.harmed:
            run.progress("", "next: `overweave repair` restarts the engines that have left an overlay")
        exit_unless(outcome.green)
        visits.conclude()
        run.print_next_commands(projects)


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


def _describe_losses(reconciliation: Reconciliation) -> str:
    """Says which networks are removed, and which containers are disconnected or moved; "" for none."""
    steps = reconciliation.plan.steps
    removed = [f"{s.name} on {s.host}" for s in steps if isinstance(s, RemoveNetwork)]
    disconnected = [f"{s.container} from {s.network_name}" for s in steps if isinstance(s, LeaveNetwork)]
    losses = {"These networks are removed": removed, "These containers are disconnected": disconnected}
    sentences = [f"{heading}: {', '.join(names)}." for heading, names in losses.items() if names]
    sentences += (
        plan_text.format_move_prompt(reconciliation.plan),
        plan_text.format_restart_prompt(reconciliation.plan),
    )
    return " ".join(filter(None, sentences))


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
    from overweave.networks import overview

    with start_run(c, options, skip_unreachable=True) as run:
        listing = run.gather(overview.list_networks, network=network, devices=tree or bool(options.json))
        run.show(networks_text.render_networks(listing, tree=tree), networks_data.networks_to_json(listing))
        exit_unless(listing.complete)
