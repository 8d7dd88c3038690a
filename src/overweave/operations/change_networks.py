"""The first part of a change to projects: give them their networks, and shut lost hosts out of these."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import field

from overweave.checks.gather import gather_after_election
from overweave.checks.proof.matrix import Matrix
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.protocols import Json, call_ignoring_404
from overweave.deploy.changes import apply_plan
from overweave.deploy.declared.selection import NetworkSelection
from overweave.deploy.further_networks import are_networks_settled, preview_further_networks
from overweave.deploy.membership import remove_dead_host
from overweave.deploy.model import DeploymentRequest, PlannedDeployment
from overweave.fleet.session import Session
from overweave.network.units.monitor import plan_monitor_program_update
from overweave.projects.change.model import Networks
from overweave.projects.change.networks import (
    check_network_sizes,
    list_lacking,
    list_summaries,
    plan_shutting_out,
    require_fitting_fleet,
    require_kept_reliance,
    require_readmitted_hosts,
)
from overweave.projects.change.plan import ChangePlan
from overweave.remote.steps import Plan, Stage, make_plan
from overweave.remote.steps.endpoints import RESTART_REASON, ReattachContainer

from .aftercare import follow_up
from .deploy import Deploy
from .model import Applied, Confirm, Proposal


@frozen
class NetworkWork:
    """The steps before those of the projects: the ``networks``, and then the ``shutting_out`` of lost hosts.

    - ``deployment``: the proposal of `Deploy`, if the networks' steps come from it.
    - ``is_trusted``: all networks are unchanged and proven, so no machine and no path was tested.
    """

    networks: Plan = field(default_factory=Plan)
    shutting_out: Plan = field(default_factory=Plan)
    deployment: Proposal[PlannedDeployment] | None = None
    is_trusted: bool = False

    @property
    def plan(self) -> Plan:
        return Plan(self.networks.stages + self.shutting_out.stages)

    @property
    def findings(self) -> Sequence[Finding]:
        """The findings of preflight, if it has run."""
        return self.deployment.details.checked.findings if self.deployment else ()


def plan_network_work(session: Session, planned: ChangePlan) -> NetworkWork:
    """Plan what a change says about the networks. Raises `Refused`."""
    if planned.change.networks is Networks.LEAVE:
        return NetworkWork()
    facts = gather_after_election(session)
    shutting_out, deploy = plan_shutting_out(session, planned), _make_deployment(planned)
    may_trust = not (session.is_dry_run or shutting_out or planned.needs_room)
    if planned.change.networks is Networks.COMPLETE:
        work = NetworkWork(_plan_completion(session, planned), shutting_out)
    elif may_trust and are_networks_settled(session, deploy.request.projects):
        work = NetworkWork(is_trusted=True)
    else:
        deployment = deploy.propose(session, facts)
        if deployment.refusal:
            raise deployment.refusal
        work = NetworkWork(deployment.plan, shutting_out, deployment)
    _check_network_plan(session, planned, work.networks)
    return work


def apply_network_work(
    session: Session,
    planned: ChangePlan,
    work: NetworkWork,
    confirm: Confirm,
    prepare: Callable[[Plan], None],
) -> Applied[None]:
    """Carry out the confirmed work on the networks. It stops at a proof that fails. ``prepare`` gets each
    plan before it is applied."""

    def check_and_confirm(plan: Plan) -> None:
        # An engine that was down or missing shows only now what it has.
        _check_network_plan(session, planned, plan)
        confirm(plan)
        prepare(plan)

    plan, proof = work.networks, None
    if planned.is_complete:
        prepare(plan)
    if work.deployment:
        deployed = _make_deployment(planned).apply(session, work.deployment, check_and_confirm)
        plan, proof = deployed.plan, deployed.proof
        # The projects' steps publish their own addresses, but need those of moved containers to be known.
        if any(isinstance(step, ReattachContainer) for step in plan.steps):
            follow_up(session, plan)
    elif planned.change.networks is Networks.COMPLETE:
        proof = _complete_networks(session, planned)
    if not work.shutting_out or (proof and proof.failed):
        return Applied(plan, None, proof)
    for host in planned.lost_hosts:
        remove_dead_host(session, host.name, host, confirm)
    return Applied(Plan(plan.stages + work.shutting_out.stages), None, proof)


def restart_unreplaced(session: Session) -> None:
    """Restart the containers that a move to another network has left for the run to replace, and that are
    still as it has left them."""
    steps = [step for plan in session.admitted for step in plan.steps]
    if not any(isinstance(step, ReattachContainer) for step in steps):
        return
    # Imported late: a network is seldom replaced.
    from overweave.remote.steps.moved_containers import (
        EndLostConnections,
        RestartMovedContainer,
        StopMovedContainers,
    )

    def read_state(host: str, container: str) -> Json:
        return (call_ignoring_404(session.hosts[host].engine.container, container) or {}).get("State") or {}

    serving = (step for step in steps if isinstance(step, EndLostConnections) and step.started_at)
    due = {
        (step.host, step.container)
        for step in serving
        if read_state(step.host, step.container).get("StartedAt") == step.started_at
    }
    stops = (step for step in steps if isinstance(step, StopMovedContainers))
    workers = {r for step in stops for wave in step.waves for r in wave if r.replaced_id}
    due.update(
        (r.host, r.name) for r in workers if read_state(r.host, r.replaced_id).get("Status") == "exited"
    )
    if restarts := tuple(RestartMovedContainer(host, RESTART_REASON, name) for host, name in sorted(due)):
        apply_plan(session, make_plan(Stage("restarts", restarts)))


def _make_deployment(planned: ChangePlan) -> Deploy:
    """Return the deployment of a change. An adoption replaces the bridges that plain Compose has made."""
    replaces = planned.change.replaces_network
    return Deploy(
        DeploymentRequest(
            list_summaries(planned), replaces_main=replaces, replaces_further=replaces or planned.adopts
        )
    )


def _check_network_plan(session: Session, planned: ChangePlan, plan: Plan) -> None:
    require_fitting_fleet(planned, session.found)
    require_kept_reliance(planned, session.found, plan)
    check_network_sizes(session, planned, plan)


def _plan_completion(session: Session, planned: ChangePlan) -> Plan:
    """Plan the missing networks. An older monitor can't read the records that the change writes."""
    facts = session.found
    require_readmitted_hosts(facts)
    lacking = list_lacking(planned, facts)
    networks = preview_further_networks(session, DeploymentRequest(lacking)) if lacking else Plan()
    return Plan((plan_monitor_program_update(facts).stages if planned.plan else ()) + networks.stages)


def _complete_networks(session: Session, planned: ChangePlan) -> Matrix | None:
    """Update the monitors and add the missing networks. Return a proof that has failed, if any."""
    if planned.plan and (monitors := plan_monitor_program_update(session.found)):
        apply_plan(session, monitors)
    if not (lacking := list_lacking(planned, session.found)):
        return None
    # Imported late: a release seldom lacks a network.
    from overweave.deploy.declared.run import apply_networks

    selection = NetworkSelection(lacking, listed=False)
    outcome = apply_networks(session, replaces=False, before=lambda _: None, selection=selection)
    return next((proof for proof in outcome.proofs.values() if proof.failed), None)
