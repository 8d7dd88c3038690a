"""The part of a deployment that follows the main network: the further networks that all hosts must have.

The imports from declared/ are late, so that a fleet with one network does not wait for them.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.proof.proof_record import find_unproven_networks
from overweave.core.compose import ComposeProject
from overweave.core.errors import FleetError, Refused
from overweave.core.parallel import start_in_background
from overweave.fleet.networks import find_fleet_networks, find_outdated_networks, list_networks
from overweave.fleet.session import Session
from overweave.network.tunnel.default import needs_default_ipsec, needs_default_tunnel, plan_decline_records
from overweave.remote.steps import Plan

from .model import Deployment, DeploymentRequest
from .plan import plan_deployment

if TYPE_CHECKING:
    from .declared.plan import Reconciliation


def plan_further_networks(
    session: Session, request: DeploymentRequest, *, ahead: bool = False, warns: bool = True
) -> Reconciliation | None:
    """Plan the further networks, if there are any. A plan that is made ``ahead`` of the main network's steps
    is only a preview. Raises `Refused`. With ``warns``, it also prints the warnings."""
    facts = session.found
    if not (request.projects or find_fleet_networks(facts) or find_outdated_networks(facts)):
        return None
    from .declared.run import plan_networks
    from .declared.selection import NetworkSelection

    selection = NetworkSelection(request.projects, listed=False, ahead=ahead, restarts=True)
    return plan_networks(session, selection, facts, replaces=request.replaces_further, warns=warns)


def preview_further_networks(session: Session, request: DeploymentRequest) -> Plan:
    """Return the steps that would follow those of the main network. Raises `Refused`."""
    further = plan_further_networks(session, request, ahead=True, warns=False)
    return further.plan if further else Plan()


def deploy_further_networks(
    session: Session, request: DeploymentRequest, plan: Plan, main: Deployment
) -> Deployment:
    """Apply the further networks' ``plan``, prove them, and add both to the result of the ``main`` one."""
    from .declared.run import apply_reconciliation, prove_networks
    from .declared.selection import NetworkSelection

    selection = NetworkSelection(request.projects, listed=False, restarts=True)
    apply_reconciliation(session, plan, selection)
    proofs = prove_networks(
        session, plan, selection, prove_all=request.proves_further or main.matrix is not None
    )
    failed = next((matrix for matrix in proofs.values() if matrix.failed), None)
    return replace(
        main, plan=Plan(main.plan.stages + plan.stages), matrix=failed or main.matrix, proofs=proofs
    )


def are_networks_settled(session: Session, projects: tuple[ComposeProject, ...]) -> bool:
    """Return whether a deployment would change nothing, and all networks have a valid proof on record.

    It goes by the session's facts, without preflight's tests of the machines and of the paths between them.
    The warnings of a settled fleet are shown.
    """
    from .declared.run import gather_network_state, plan_and_check_networks, show_warnings
    from .declared.selection import NetworkSelection

    facts, selection = session.found, NetworkSelection(projects, listed=False, restarts=True)
    if not all(host.running and host.before for host in facts.hosts.values()):
        return False
    if needs_default_tunnel(facts) or needs_default_ipsec(facts) or plan_decline_records(facts):
        return False
    unproven = start_in_background(partial(find_unproven_networks, session, facts, list_networks(facts)))
    if facts.fleet.open_firewall:
        from .open_firewalls import gather_firewall_rules

        facts = gather_firewall_rules(session, facts)
    try:
        findings = run_preflight_checks(facts)
        if plan_deployment(facts, known=findings):
            return False
        observed = gather_network_state(session, selection, facts)
        further, more = plan_and_check_networks(session, observed, replaces=False, selection=selection)
    except (Refused, FleetError):
        return False
    if further.plan or further.refused or unproven():
        return False
    show_warnings(session, further, (*findings, *more))
    return True
