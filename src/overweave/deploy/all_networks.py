"""A deployment of the main network, followed by the further networks that all hosts must have."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import field, replace
from functools import partial
from typing import TYPE_CHECKING

from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_record import find_unproven_networks
from overweave.core.compose import ComposeProject
from overweave.core.errors import FleetError, Refused
from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.core.parallel import start_in_background
from overweave.fleet.networks import find_fleet_networks, find_outdated_networks, list_networks
from overweave.fleet.session import Session
from overweave.network.tunnel.default import needs_default_tunnel, plan_decline_records
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from .plan import plan_deployment
from .run import Deployment, PlannedDeployment, deploy

if TYPE_CHECKING:
    from .declared.plan import Reconciliation


@frozen
class FleetDeployment:
    """The result of a deployment with further networks.

    - ``whole``: the plans of all networks. If a further network has failed its proof, ``matrix`` is that
      proof, so that no report is green.
    - ``proofs``: the proofs of the further networks, by name.
    """

    whole: Deployment
    proofs: Mapping[str, Matrix] = field(default_factory=dict)


@frozen
class _PlannedFurtherNetworks(PlannedDeployment):
    """A deployment whose main network has nothing to do, with the plan of the ``further`` ones."""

    further: Reconciliation


def _has_further_networks(facts: FleetFacts) -> bool:
    return bool(find_fleet_networks(facts) or find_outdated_networks(facts))


def preview_further_networks(
    session: Session,
    projects: tuple[ComposeProject, ...] = (),
    *,
    replace_network: bool = False,
    warns: bool = True,
) -> Plan:
    """Return the plan for the further networks that would follow the deployment which the session has just
    planned. Raises `Refused` for what would prevent it. With ``warns``, it also prints the warnings."""
    if not projects and not _has_further_networks(session.found):
        return Plan()
    # Imported late: a fleet with one network does not wait for these modules.
    from .declared.run import plan_networks
    from .declared.selection import NetworkSelection

    selection = NetworkSelection(projects, listed=False, ahead=True, restarts=True)
    return plan_networks(session, selection, session.found, replaces=replace_network, warns=warns).plan


def add_further_networks(
    session: Session,
    main: PlannedDeployment,
    projects: tuple[ComposeProject, ...] = (),
    *,
    replace_network: bool = False,
) -> tuple[Plan, PlannedDeployment]:
    """Return the steps of all networks, and what `deploy_all_networks` is to begin with. If the main network
    has no steps, those of the others are no preview, but the very plan that will run."""
    if main.plan or not (projects or _has_further_networks(session.found)):
        further = preview_further_networks(session, projects, replace_network=replace_network)
        return Plan(main.plan.stages + further.stages), main
    from .declared.run import plan_networks
    from .declared.selection import NetworkSelection

    selection = NetworkSelection(projects, listed=False, restarts=True)
    exact = plan_networks(session, selection, session.found, replaces=replace_network)
    return exact.plan, _PlannedFurtherNetworks(main.checked, main.facts, main.plan, exact)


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
    if needs_default_tunnel(facts) or plan_decline_records(facts):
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


def deploy_all_networks(
    session: Session,
    projects: tuple[ComposeProject, ...] = (),
    *,
    before: Callable[[Plan], object],
    replace_network: bool = False,
    batch: Batch = ALL_AT_ONCE,
    about: Collection[str] = (),
    prove_all: bool = False,
    adopts: bool = False,
    shows_all: bool = False,
    gathered: FleetFacts | None = None,
    planned: PlannedDeployment | None = None,
) -> FleetDeployment:
    """Deploy and prove the main network, then the networks of ``projects`` and those that the fleet has.

    ``prove_all`` also proves the further networks that have a proof on record. ``adopts`` allows replacing
    them, but not the main one. With ``shows_all``, ``before`` gets their preview with the first plan. The
    other arguments are those of `deploy.deploy`. A refusal of a further network comes before any change.
    """

    def check_and_confirm(plan: Plan) -> None:
        if planned and plan is planned.plan:
            return  # Whoever has planned it has done both.
        further = preview_further_networks(
            session, projects, replace_network=replace_network or adopts, warns=False
        )
        before(Plan(plan.stages + further.stages) if shows_all else plan)

    main = deploy(
        session,
        replace_network=replace_network,
        batch=batch,
        before=check_and_confirm,
        about=about,
        gathered=gathered,
        planned=planned,
    )
    if (main.matrix and main.matrix.failed) or not (projects or _has_further_networks(main.facts)):
        return FleetDeployment(main)
    from .declared.run import apply_networks
    from .declared.selection import NetworkSelection

    outcome = apply_networks(
        session,
        replaces=replace_network or adopts,
        before=lambda reconciliation: before(reconciliation.plan),
        selection=NetworkSelection(projects, listed=False, restarts=True),
        prove_all=prove_all or main.matrix is not None,
        facts=session.found,
        planned=planned.further if isinstance(planned, _PlannedFurtherNetworks) else None,
    )
    failed = next((matrix for matrix in outcome.proofs.values() if matrix.failed), None)
    plan = Plan(main.plan.stages + outcome.first.plan.stages)
    return FleetDeployment(replace(main, plan=plan, matrix=failed or main.matrix), outcome.proofs)
