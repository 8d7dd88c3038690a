"""Tasks that deploy and prove an overlay. A task's docstring is its help.

Most imports are inside the functions: they load while the hosts connect, or only if there is work to do.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from invoke.exceptions import Exit
from rich.console import Group, RenderableType

from overweave.checks.proof.choice import DEFAULT_CHECK_TIMEOUT, select_checks
from overweave.checks.proof.matrix import Matrix
from overweave.cli.execution import fleet, output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import (
    CHECKING_NETWORK,
    PROOF_REPORT_HELP,
    Options,
    exit_unless,
    make_runbook_options,
)
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import show_report
from overweave.cli.report import not_asked, terminal
from overweave.cli.report.networks.compose import projects_to_json, summarize_proofs
from overweave.cli.report.serialise import build_json_report, to_json_value
from overweave.core.compose import ComposeProject
from overweave.core.errors import Refused, UsageError
from overweave.core.findings import Severity
from overweave.core.model import Batch
from overweave.core.not_asked import UnreachableHosts, format_not_asked
from overweave.fleet.session import Session

if TYPE_CHECKING:
    from overweave.deploy.all_networks import FleetDeployment
    from overweave.deploy.run import PlannedDeployment
    from overweave.operations.model import Outcome, Proposal
    from overweave.remote.steps import Plan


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
DEPLOY_OPTIONS = PLAN_OPTIONS.plus("dry_run", "yes", *PROOF_REPORT_HELP, "skip_unreachable")
DEPLOY_MODULES = ("overweave.cli.execution.operations", "overweave.operations.deploy")
VALIDATE_OPTIONS = CHECKING_NETWORK.plus(*PROOF_REPORT_HELP)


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
    from overweave.operations.deploy import Deploy

    operation = Deploy(
        projects,
        replace_network=run.options.replace_network,
        batch=batch,
        proves_always=run.files.need_proof,
        proves_main=bool(run.files.files),
    )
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
    run: TaskRun, outcome: Outcome[PlannedDeployment, FleetDeployment], projects: tuple[ComposeProject, ...]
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
    if (islands := result.whole.done.islands) and matrix and matrix.green:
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
    run: TaskRun, result: FleetDeployment, projects: tuple[ComposeProject, ...]
) -> dict[str, Any]:
    """Return the keys that a deployment adds to the JSON report of its proof."""
    proofs = {"proofs": to_json_value(result.proofs)} if result.proofs else {}
    return {
        "chosen": to_json_value(result.whole.chosen),
        **run.skipped_data,
        **projects_to_json(projects),
        **proofs,
    }


def conclude_change(run: TaskRun, plan: Plan, matrix: Matrix, **extra_json: Any) -> None:
    """Report an applied plan with the connectivity test that followed it. Raises `Exit` if the test
    failed."""
    from overweave.cli.report import data

    values: dict[str, Any] = {"changed": bool(plan), "plan": data.plan(plan)["stages"]}
    conclude(matrix, run.files, run.progress, **(values | run.sites_data | extra_json))


def asking(session: Session, *, yes: bool, stderr: bool) -> Callable[[Plan], None]:
    """Return a callback that prints a plan and asks about it, for the runbooks of 0.1.0 that apply their own.

    ``yes`` skips the questions, and ``stderr`` prints the plan there instead of on stdout.
    """
    from overweave.cli.execution.operations import ask_question, render_brief_plan
    from overweave.operations.questions import Consent

    consent = Consent(partial(ask_question, session, yes=yes))

    def confirm_plan(plan: Plan) -> None:
        if plan:
            terminal.console(stderr=stderr).print(render_brief_plan(session, plan))
            consent.require(plan)

    return confirm_plan


def conclude(
    matrix: Matrix,
    files: output_files.Reports,
    progress: Progress,
    missing: UnreachableHosts | None = None,
    **extra_json: Any,
) -> None:
    """Print a connectivity test's results, and write the report ``files``. Raises `Exit` if the test
    failed.

    ``missing`` are the unreachable hosts that the test skipped. ``extra_json`` is added to the JSON
    report.
    """
    from overweave.cli.report import data

    if matrix.alone and not missing and not matrix.failed:
        files.show_no_proof(matrix.summary, data.proof_to_json(matrix) | extra_json)
    else:
        files.show(matrix, missing, **extra_json)
    end_with(matrix, progress, format_not_asked(missing.names) if missing else "")


def end_with(matrix: Matrix, progress: Progress, left_out: str = "") -> None:
    """Print a connectivity test's one-line summary, and raise `Exit` if it failed. ``left_out`` is a phrase
    that names the untested hosts."""
    if left_out and matrix.green:
        others = f"{len(matrix.hosts)} other hosts reach each other"
        progress("", ", ".join(filter(None, (f"incomplete: {left_out}; the {others}", matrix.without))))
    else:
        progress("", "; ".join(filter(None, (matrix.summary, left_out))))
    exit_unless(not matrix.failed)


@cluster_task(
    section=Section.NETWORKS,
    read_only=True,
    iterable=["compose"],
    help={
        "compose": "read this Compose file, and check the hosts' Compose; repeat the option for more projects"
    },
)
def preflight(c: FleetContext, options: Options = PLAN_OPTIONS, compose: list[str] | None = None) -> None:
    """
    Find what would break a deployment.

    Sends real VXLAN frames and tries every port that is needed, between all hosts in both directions. Checks
    identity, engine, kernel, firewall, addresses, store and clock of each host. Changes nothing. Exit code 4
    if a deployment would be refused.

    Example: overweave preflight -H host1,host2
    """
    with start_run(c, options, skip_unreachable=True) as run:
        from overweave.checks.doctor.silent import report_silent_hosts
        from overweave.checks.preflight.underlay_choices import collect_underlay_choices
        from overweave.cli.report import data, findings_text
        from overweave.deploy.run import run_preflight
        from overweave.fleet.layers import fold_effects

        projects = run.read_projects(compose)
        result, facts = run.gather(run_preflight, replace_network=options.replace_network)
        if projects:
            from overweave.projects.hosts.compose_program import check_builders, check_compose, gather_compose

            programs, installs = run.gather(gather_compose), options.install_docker
            found = check_compose(programs, Severity.WARNING, installs=installs)
            if any(project.has_builds for project in projects):
                found += check_builders(
                    programs, dict.fromkeys(programs), Severity.WARNING, installs=installs
                )
            result = replace(result, findings=(*result.findings, *found))
        missing = run.session.not_asked or UnreachableHosts()
        unanswered = report_silent_hosts(missing, run.session.fleet.control_plane)
        whole = replace(result, findings=tuple(fold_effects((*unanswered, *result.findings))))
        values = (
            data.preflight_to_json(whole)
            | {"chosen": to_json_value(collect_underlay_choices(facts))}
            | not_asked.not_asked_to_json(missing)
        )
        show_report(findings_text.render_preflight(whole), values, options.json)
        if not result.passed:
            raise Exit(code=Refused.exit_code)


@cluster_task(section=Section.NETWORKS, read_only=True)
def validate_overlay(
    c: FleetContext,
    options: Options = VALIDATE_OPTIONS,
    check: str = "",
    exclude: str = "",
    timeout: float = DEFAULT_CHECK_TIMEOUT,
    repeat: int = 1,
    new_containers: bool = False,
) -> None:
    """
    Test the overlay network between all hosts.

    Tests each pair in both directions: between containers (name, ping, UDP, TCP, 1 MiB over TCP, a full-size
    packet that must not be fragmented, the FDB entries), and between their hosts. Names the cause and the
    remedy of each failure. Changes nothing. Exit code 1 if a test fails.

    It tests between Overweave's own containers. `overweave check` also measures from yours: their peers,
    names, egress and published ports.

    Example: overweave validate-overlay -H host1,host2 --check 'dns|icmp'
    """
    # Imported late: a deployment with nothing to do would wait for them.
    from overweave.checks.validate import validate
    from overweave.deploy.declared import probe_proofs

    def prove_network(session: Session) -> Matrix:
        """Run the selected connectivity checks on the network, which may be an overlay or a declared macvlan
        network."""
        if listed := probe_proofs.find_declared_non_overlay(session.fleet):
            return probe_proofs.validate_macvlan_network(session, listed, chosen)
        return validate(session, chosen)

    chosen = select_checks(check, exclude, timeout=timeout, repeat=repeat, fresh=new_containers)
    with start_run(c, options, skip_unreachable=True) as task:
        conclude(task.gather(prove_network), task.files, task.progress, task.session.not_asked)
        if not task.session.not_asked:
            task.progress(
                "", "next: `overweave check` also tests your own containers, egress and published ports"
            )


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
) -> None:
    """After confirmation, recreate the overlay network with another subnet or MTU, and test its
    connectivity."""
    from overweave.cli.execution.operations import perform_operation
    from overweave.operations.deploy import ChangeNetwork

    options = make_runbook_options("change-network", inventory, yes, dry_run)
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
