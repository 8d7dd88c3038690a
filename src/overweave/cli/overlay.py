"""Tasks that make, prove and remove an overlay. A task's docstring is its help."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from invoke.exceptions import Exit

from overweave.cli.report import data, not_asked, text
from overweave.core.errors import Refused, UsageError
from overweave.core.model import Batch
from overweave.core.not_asked import NotAsked, were_not_asked
from overweave.overlay import deploy, restarts
from overweave.overlay.doctor.silent import silent
from overweave.overlay.layers import folded
from overweave.overlay.proof.choice import PATIENCE, choose
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.remote.steps import Plan, RemoveNetwork

from . import fleet, output_files
from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, NOT_PROVEN, PROOF_FILES, WANTED_NETWORK, OptionGroup
from .session import Progress, confirm, open_session, show, write


@cluster_task(
    name="deploy-overlay",
    section=Section.START,
    featured=2,
    help={
        "yes": "don't ask before containers stop",
        "timeline": "draw where the time went into this file, as SVG",
    },
)
def deploy_overlay(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    wanted: OptionGroup = WANTED_NETWORK,
    replace_network: bool = False,
    batch: str = "",
    dry_run: bool = False,
    yes: bool = False,
    proof_files: OptionGroup = PROOF_FILES,
    timeline: str | None = None,
) -> None:
    """
    Make one proven overlay network across all hosts.

    Runs preflight and prints the plan. Then changes only what differs, with a health gate after each batch:
    a host that fails it is rolled back. At the end, tests every pair of hosts in both directions. A second
    run on the same hosts changes nothing.

    Example: fab deploy-overlay -H host1,host2
    """
    batches = fleet.batch(batch)
    files = output_files.wanted(**proof_files)
    if timeline == output_files.STDOUT:
        raise UsageError("--timeline can't go to standard output", hint="name a file, as in deploy.svg")
    if dry_run:
        output_files.refuse_without_proof(files, "dry-run")
    progress = Progress()
    with (
        progress.drawn("deploy-overlay", timeline),
        open_session(
            c, **hosts, progress=progress, task="deploy-overlay", only_looks=dry_run, **wanted
        ) as session,
    ):
        if dry_run:
            show_plan(session, proof_files["json"], replace_network=replace_network, batch=batches)
            return

        deployment = deploy.deploy(
            session,
            replace_network=replace_network,
            batch=batches,
            before=asking(session, yes=yes, stderr=files.on_stdout),
        )
        if deployment.done.islands and deployment.matrix and deployment.matrix.green:
            progress("", f"{len(deployment.done.islands)} gossip islands were healed, without a restart")
        if deployment.matrix is None and files.need_proof:
            # Here, and not above: a run with nothing to do would wait for sixty modules.
            from overweave.overlay.changes import proven

            deployment = replace(deployment, matrix=proven(session, deployment.facts))
        if deployment.matrix is None:
            note = "nothing to do: everything is as wanted, and proven since the engines last started"
            report_data = {"version": data.VERSION, "kind": "deployment", "changed": False}
            files.show_no_proof(note, report_data)
            return
        conclude(
            deployment.matrix,
            files,
            progress,
            changed=bool(deployment.plan),
            plan=data.plan(deployment.plan)["stages"],
        )
        name = session.fleet.network.name
        progress("", f"next: start containers with `docker run --network {name} IMAGE`, on any of the hosts")


def asking(session: Session, *, yes: bool, stderr: bool) -> Callable[[Plan], None]:
    """Returns a function that shows a plan, and asks before containers stop."""

    def ask(plan: Plan) -> None:
        if plan:
            text.console(stderr=stderr).print(text.plan(plan, session.fleet.names))
        if question := restarts.question(plan):
            confirm(question, yes=yes)

    return ask


def show_plan(
    session: Session,
    json: str | None,
    *,
    replace_network: bool = False,
    batch: Batch,
    then: Plan | None = None,
) -> None:
    """Show what a deployment would do, and ``then`` what follows it."""
    checked, facts = deploy.preflight(session, replace_network=replace_network)
    if json and not checked.passed:
        write(data.preflight(checked), json)
    plan = deploy.make_deployment(
        session, facts, replace_network=replace_network, batch=batch, checked=checked
    )
    plan = Plan(plan.stages + then.stages) if then else plan
    show(
        text.plan(plan, session.fleet.names),
        data.plan(plan) | {"findings": data.preflight(checked)["findings"]},
        json,
    )


def conclude(
    matrix: Matrix,
    files: output_files.Reports,
    progress: Progress,
    missing: NotAsked | None = None,
    **more: Any,
) -> None:
    """Show a proof, and the hosts that it lacks. Raises `Exit` if it is red."""
    if matrix.alone and not missing:
        files.show_no_proof(matrix.summary, data.matrix(matrix) | more)
    else:
        files.show(matrix, missing, **more)
    end_with(matrix, progress, were_not_asked(missing.names) if missing else "")


def end_with(matrix: Matrix, progress: Progress, left_out: str = "") -> None:
    """Print the result of a proof in a few words. ``left_out`` says which hosts had no part in it. Raises
    `Exit` if it is red."""
    if left_out and matrix.green:
        others = f"{len(matrix.hosts)} other hosts reach each other"
        progress("", ", ".join(filter(None, (f"incomplete: {left_out}; the {others}", matrix.without))))
    else:
        progress("", "; ".join(filter(None, (matrix.summary, left_out))))
    if matrix.failed:
        raise Exit(code=NOT_PROVEN)


@cluster_task(section=Section.START, featured=1, only_looks=True)
def preflight(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    wanted: OptionGroup = WANTED_NETWORK,
    replace_network: bool = False,
    json: str | None = None,
) -> None:
    """
    Find what would break a deployment.

    Sends real VXLAN frames and tries every port that is needed, between all hosts in both directions. Checks
    identity, engine, kernel, firewall, addresses, store and clock of each host. Changes nothing. Exit code 4
    if a deployment would be refused.

    Example: fab preflight -H host1,host2
    """
    progress = Progress()
    with open_session(
        c, **hosts, progress=progress, task="preflight", only_looks=True, **wanted, goes_on=True
    ) as session:
        result, _ = session.look(lambda: deploy.preflight(session, replace_network=replace_network))
        missing = session.not_asked or NotAsked()
        unanswered = silent(missing, session.fleet.control_plane)
        whole = replace(result, findings=tuple(folded((*unanswered, *result.findings))))
        show(text.preflight(whole), data.preflight(whole) | not_asked.data(missing), json)
        if not result.passed:
            raise Exit(code=Refused.exit_code)


@cluster_task(name="validate-overlay", section=Section.START, featured=3, only_looks=True)
def validate_overlay(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    network: str | None = None,
    check: str = "",
    exclude: str = "",
    timeout: float = PATIENCE,
    repeat: int = 1,
    new_containers: bool = False,
    proof_files: OptionGroup = PROOF_FILES,
) -> None:
    """
    Test the overlay network between all hosts.

    Tests each pair in both directions: between containers (name, ping, UDP, TCP, 1 MiB over TCP, a full-size
    packet that must not be fragmented, the FDB entries), and between their hosts. Names the cause and the
    remedy of each failure. Changes nothing. Exit code 1 if a test fails.

    Example: fab validate-overlay -H host1,host2 --check 'dns|icmp' --repeat 5
    """
    # Here, and not above: every other command would wait for these imports at its start.
    from overweave.networks.declared import run
    from overweave.overlay.validate import validate

    chosen = choose(check, exclude, timeout=timeout, repeat=repeat, fresh=new_containers)
    files = output_files.wanted(**proof_files)
    progress = Progress()
    with open_session(
        c,
        **hosts,
        progress=progress,
        task="validate-overlay",
        only_looks=True,
        network=network,
        goes_on=True,
    ) as session:

        def prove() -> Matrix:
            if listed := run.of_wire(session.fleet):
                return run.validate(session, listed, chosen)
            return validate(session, chosen)

        conclude(session.look(prove), files, progress, session.not_asked)


@cluster_task(name="plan-overlay", section=Section.INSPECT, featured=4, only_looks=True)
def plan_overlay(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    wanted: OptionGroup = WANTED_NETWORK,
    replace_network: bool = False,
    batch: str = "",
    json: str | None = None,
) -> None:
    """
    Show what deploy-overlay would change and restart.

    The same as `fab deploy-overlay --dry-run`.

    Example: fab plan-overlay -H host1,host2
    """
    batches = fleet.batch(batch)
    with open_session(c, **hosts, task="plan-overlay", only_looks=True, **wanted) as session:
        show_plan(session, json, replace_network=replace_network, batch=batches)


def change_network(
    c: FleetContext,
    inventory: str | None = None,
    *,
    network: str | None = None,
    subnet: str | None = None,
    mtu: int = 0,
    yes: bool = False,
) -> None:
    """Remove the overlay network, create it with another subnet or MTU, and prove it. Asks before it is
    removed."""
    progress = Progress()
    files = output_files.wanted()
    with open_session(
        c, inventory, progress=progress, task="change-network", network=network, subnet=subnet, mtu=mtu
    ) as session:
        wanted = session.fleet.network

        def before(plan: Plan) -> None:
            asking(session, yes=yes, stderr=False)(plan)
            if any(isinstance(step, RemoveNetwork) for step in plan.steps):
                confirm(f"Network {wanted.name} is removed and made again with {wanted.subnet}.", yes=yes)

        deployment = deploy.deploy(session, replace_network=True, before=before)
        if deployment.matrix is None:
            text.console().print(f"nothing to do: network {wanted.name} is as wanted, and proven")
            return
        stages = data.plan(deployment.plan)["stages"]
        conclude(deployment.matrix, files, progress, changed=bool(deployment.plan), plan=stages)
