"""Tasks that deploy the networks, by the operation `Deploy`. A task's docstring is its help.

Most imports are inside the functions: they load while the hosts connect, or only if there is work to do.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from rich.console import Group, RenderableType

from overweave.cli.execution import fleet, output_files
from overweave.cli.execution.conclusions import conclude_change
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import CHECKING_NETWORK, PROOF_REPORT_HELP, Options, make_runbook_options
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report.networks.compose import projects_to_json, summarize_proofs
from overweave.cli.report.serialise import build_json_report, to_json_value
from overweave.core.compose import ComposeProject
from overweave.core.errors import UsageError
from overweave.core.model import Batch

if TYPE_CHECKING:
    from overweave.deploy.model import Deployment, PlannedDeployment
    from overweave.operations.model import Outcome, Proposal


PLAN_OPTIONS = CHECKING_NETWORK.plus(
    "subnet",
    "mtu",
    "backend",
    "ipv6",
    "mode",
    "encrypt",
    "no_encrypt",
    "install_docker",
    "open_firewall",
    "monitor",
    "no_monitor",
    "replace_network",
)
DEPLOY_OPTIONS = PLAN_OPTIONS.plus("dry_run", "yes", *PROOF_REPORT_HELP, "skip_unreachable", "risk_quorum")
DEPLOY_MODULES = ("overweave.cli.execution.operations", "overweave.operations.deploy")


@cluster_task(
    section=Section.NETWORKS,
    featured=1,
    iterable=["compose"],
    help={
        "yes": (
            "don't ask before stopping containers, encrypting a running overlay, or applying a policy that "
            "cuts connections or allows more access"
        ),
        "timeline": "write an SVG chart of how long each part of the deployment took to this file",
    },
)
def deploy_overlay(
    c: FleetContext,
    options: Options = DEPLOY_OPTIONS,
    batch: str = "",
    timeline: str | None = None,
    compose: list[str] | None = None,
) -> None:
    """
    Make one proven overlay network across all hosts.

    Runs preflight and prints the plan. Then changes only what differs, with a health gate after each batch:
    a host that fails it is rolled back. At the end, tests every pair of hosts in both directions, and that
    containers reach the outside. A second run on the same hosts changes nothing.

    With --compose, it also creates and tests the networks of a Compose project, so that its services can run
    on different hosts. They stay until `overweave apply-networks --remove PROJECT`.

    Example: overweave deploy-overlay -H host1,host2
    """
    batches = fleet.parse_batch(batch)
    if timeline == output_files.STDOUT:
        raise UsageError("--timeline can't go to standard output", hint="name a file, as in deploy.svg")
    files = output_files.Reports(options.files)
    if options.dry_run:
        output_files.refuse_without_proof(files, "dry-run")
    progress = Progress()
    with (
        progress.drawn(options.task, timeline),
        start_run(c, options, progress, imports=DEPLOY_MODULES) as run,
    ):
        _perform_deployment(run, batches, run.read_projects(compose))


def _perform_deployment(run: TaskRun, batch: Batch, projects: tuple[ComposeProject, ...]) -> None:
    """Deploy, or only plan that, and report. Raises `Exit` if the proof has failed, or a site is broken."""
    from overweave.cli.execution.operations import perform_operation
    from overweave.deploy.model import DeploymentRequest
    from overweave.operations.deploy import Deploy

    replaces, needs_proof = run.options.replace_network, run.files.need_proof
    request = DeploymentRequest(
        projects, replaces_main=replaces, replaces_further=replaces, batch=batch, proves_further=needs_proof
    )
    operation = Deploy(request, proves_always=needs_proof, proves_main=bool(run.files.files))
    outcome = perform_operation(
        run, operation, partial(render_deployment, run), partial(deployment_plan_to_json, projects=projects)
    )
    if outcome:
        _report_deployment(run, outcome, projects)
    run.conclude_visits()
    run.print_next_commands(projects)
    if outcome and outcome.proof and not projects:
        command = f"docker run --network {run.session.fleet.network.name} IMAGE"
        run.progress("", f"next: start containers with `{command}`, on any of the hosts")


def render_deployment(run: TaskRun, proposal: Proposal[PlannedDeployment]) -> RenderableType:
    """Render the plan of a deployment: in full for a dry run. A refusal speaks for itself."""
    from overweave.cli.execution.operations import render_brief_plan

    if proposal.refusal:
        return Group()
    if run.session.is_dry_run:
        return run.render_plan(proposal.plan)
    return render_brief_plan(run.session, proposal.plan)


def deployment_plan_to_json(
    proposal: Proposal[PlannedDeployment], projects: tuple[ComposeProject, ...] = ()
) -> dict[str, Any]:
    """Return the JSON report of a deployment's dry run, or that of the preflight which refuses it."""
    from overweave.checks.preflight.underlay_choices import collect_underlay_choices
    from overweave.cli.report import data

    checked = proposal.details.checked
    if proposal.refusal:
        return data.preflight_to_json(checked)
    chosen = collect_underlay_choices(proposal.details.facts)
    return data.plan(proposal.plan, findings=checked.findings, chosen=chosen) | projects_to_json(projects)


def _report_deployment(
    run: TaskRun, outcome: Outcome[PlannedDeployment, Deployment], projects: tuple[ComposeProject, ...]
) -> None:
    """Show what a deployment has done, and its proof. Raises `Exit` if that has failed."""
    result = outcome.applied.result
    plan = outcome.applied.plan
    matrix = outcome.proof
    if result.proofs:
        run.print(summarize_proofs(result.proofs))
    extra_json = _deployment_to_json(run, result, projects) if run.options.json else {}
    if plan:
        _report_setup(run)
    if (islands := result.done.islands) and matrix and matrix.green:
        run.progress("", f"{len(islands)} gossip islands were healed, without a restart")
    if matrix is not None:
        conclude_change(run, plan, matrix, **extra_json)
    elif plan:
        run.progress("", "proven")
    else:
        note = "nothing to do: everything is as wanted, and proven since the engines last started"
        run.files.show_no_proof(note, build_json_report("deployment", changed=False, **extra_json))


def _report_setup(run: TaskRun) -> None:
    """Say what the backend has added to Docker."""
    from overweave.fleet.interface.lookup import describe_control_plane

    if setup := describe_control_plane(run.session.found).setup:
        run.progress("", setup)


def _deployment_to_json(
    run: TaskRun, result: Deployment, projects: tuple[ComposeProject, ...]
) -> dict[str, Any]:
    """Return the keys that a deployment adds to the JSON report of its proof."""
    proofs = {"proofs": to_json_value(result.proofs)} if result.proofs else {}
    return {
        "chosen": to_json_value(result.chosen),
        **run.skipped_data,
        **projects_to_json(projects),
        **proofs,
    }


@cluster_task(section=Section.NETWORKS, read_only=True, iterable=["compose"])
def plan_overlay(
    c: FleetContext, options: Options = PLAN_OPTIONS, batch: str = "", compose: list[str] | None = None
) -> None:
    """
    Show what deploy-overlay would change and restart.

    The same as `overweave deploy-overlay --dry-run`.

    Example: overweave plan-overlay -H host1,host2
    """
    batches = fleet.parse_batch(batch)
    with start_run(c, replace(options, dry_run=True)) as run:
        _perform_deployment(run, batches, run.read_projects(compose))


def change_network(
    c: FleetContext,
    inventory: str | None = None,
    *,
    network: str | None = None,
    subnet: str | None = None,
    mtu: int = 0,
    yes: bool = False,
    dry_run: bool = False,
    risk_quorum: bool = False,
) -> None:
    """After confirmation, recreate the overlay network with another subnet or MTU, and test its
    connectivity."""
    from overweave.cli.execution.operations import perform_operation
    from overweave.operations.deploy import ChangeNetwork

    options = make_runbook_options("change-network", inventory, yes, dry_run, risk_quorum=risk_quorum)
    with start_run(c, replace(options, network=network, subnet=subnet, mtu=mtu)) as run:
        outcome = perform_operation(
            run, ChangeNetwork(), partial(render_deployment, run), deployment_plan_to_json
        )
        if outcome and outcome.proof is not None:
            conclude_change(run, outcome.applied.plan, outcome.proof)
        elif outcome and outcome.applied.plan:
            run.progress("", "proven")
        elif outcome:
            run.print(f"nothing to do: network {run.session.fleet.network.name} is as wanted, and proven")
