"""A deployment, step by step: plan all networks, bring the main one in line and prove it, then the others."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from overweave.checks.gather import gather_after_election
from overweave.checks.preflight.underlay_choices import (
    collect_underlay_choices,
)
from overweave.checks.proof.proof_record import is_proven
from overweave.core.errors import OverweaveError, raise_refusals
from overweave.core.findings import Preflight, Severity, findings_to_refusals
from overweave.core.wording import join_first_items
from overweave.fleet.converge import converge
from overweave.fleet.interface.lookup import backend_of, with_backend
from overweave.fleet.session import Session
from overweave.network.engines import image_sources, install_docker
from overweave.network.engines.images import refuse_missing_archives
from overweave.network.guard.plans import describe_open_guards
from overweave.network.planning.replacement import add_reconnections
from overweave.network.tunnel.default import (
    DECLINE_HINT,
    describe_missing_encryption,
    needs_default_ipsec,
    needs_default_tunnel,
    plan_decline_records,
)
from overweave.network.tunnel.move import list_hosts_to_move_first
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, abbreviate_names
from overweave.remote.steps.packages import list_docker_install_hosts

from .further_networks import deploy_further_networks, plan_further_networks, preview_further_networks
from .model import Deployment, DeploymentRequest, MainPlan, PlannedDeployment
from .plan import downgrade_other_host_errors, plan_deployment
from .preflight import run_preflight

ConfirmPlan = Callable[[Plan], object]
"""Gets a plan before it is applied, and may raise to prevent that."""


def plan_all_networks(
    session: Session, request: DeploymentRequest, checked: Preflight, facts: FleetFacts
) -> PlannedDeployment:
    """Plan a deployment from the result of `run_preflight`. Raises `Refused` for what prevents any of its
    networks."""
    main = plan_main_network(session, request, facts, checked)
    further = plan_further_networks(session, request, ahead=bool(main.plan))
    return PlannedDeployment(request, checked, facts, main, further)


def deploy_all_networks(session: Session, planned: PlannedDeployment, confirm: ConfirmPlan) -> Deployment:
    """Deploy and prove the main network, and then the further ones.

    The caller has had ``planned`` confirmed, and ``confirm`` gets each later plan. There is one if an engine
    was down or missing: only when it runs do we see what else has to change.
    """
    request, further = planned.request, planned.further

    def confirm_with_further(plan: Plan) -> None:
        confirm(Plan(plan.stages + preview_further_networks(session, request).stages))

    main = _converge_main_network(session, request, planned.facts, planned.main, confirm_with_further)
    if main.matrix and main.matrix.failed:
        return main
    if main.plan and (further := plan_further_networks(session, request)):
        confirm(further.plan)
    return deploy_further_networks(session, request, further.plan, main) if further else main


def deploy_main_network(session: Session, request: DeploymentRequest, confirm: ConfirmPlan) -> Deployment:
    """Plan, deploy and prove the main network alone. ``confirm`` gets each plan."""
    checked, facts = run_preflight(session, replace_network=request.replaces_main)
    first = plan_main_network(session, request, facts, checked)
    if first.plan:
        confirm(first.plan)
    return _converge_main_network(session, request, facts, first, confirm)


def plan_main_network(
    session: Session, request: DeploymentRequest, facts: FleetFacts, checked: Preflight | None = None
) -> MainPlan:
    """Plan the main network. Raises `Refused` with everything that prevents its deployment.

    ``checked`` is the preflight that gathered ``facts``, if there was one; its warnings are shown. Hosts that
    the request is not about change only if they must move into the tunnel for the new ones.
    """
    if checked is None:
        raise_refusals(refuse_missing_archives(session.fleet))
    about, problems = request.about, checked.findings if checked else None
    members = _narrow_to_first_movers(session, facts)
    if problems and about and not members:
        problems = tuple(downgrade_other_host_errors(problems, about))
    if plan := install_docker.plan_docker_install(facts, about or facts.fleet.names):
        raise_refusals(findings_to_refusals(problems or ()))
    elif members:
        plan = plan_deployment(
            members, replace_network=request.replaces_main, batch=request.batch, known=problems
        )
        waiting = abbreviate_names(name for name in facts.fleet.names if name not in members.hosts)
        session.progress("", f"the overlay moves into the tunnel first; a second plan then adds {waiting}")
        facts = members
    else:
        plan = plan_deployment(
            facts, replace_network=request.replaces_main, batch=request.batch, known=problems, about=about
        )
        plan = Plan(plan.stages + plan_decline_records(facts).stages)
    for finding in problems or ():
        if finding.severity is Severity.WARNING:
            session.progress(finding.where, finding.line)
    if checked and (line := describe_missing_encryption(facts.fleet, plan)):
        session.progress("", line)
    if checked is None:
        raise_refusals(findings_to_refusals(image_sources.check_image_steps(session, facts, plan.steps)))
    plan = add_reconnections(session, facts, plan, request.projects)
    plan = backend_of(facts.fleet).complete_plan(session, facts, plan)
    return MainPlan(plan, members.fleet if members else None)


def _narrow_to_first_movers(session: Session, facts: FleetFacts) -> FleetFacts | None:
    """Return the facts of the members alone, with the roles that they have among themselves, if they move
    into the tunnel before new hosts join. Else return None."""
    names = list_hosts_to_move_first(facts)
    if not names or install_docker.plan_docker_install(facts, facts.fleet.names):
        return None
    hosts = {name: facts.hosts[name] for name in names}
    fleet = with_backend(replace(facts.fleet, hosts=session.wanted.only(names).hosts), hosts)
    return replace(facts, fleet=fleet, hosts=hosts)


def _converge_main_network(
    session: Session, request: DeploymentRequest, facts: FleetFacts, first: MainPlan, confirm: ConfirmPlan
) -> Deployment:
    """Apply the ``first`` plan, and further ones until nothing differs. Then prove the network."""
    if list_docker_install_hosts(first.plan.steps):
        return _install_docker_then_deploy(session, request, first.plan, confirm)
    if not first.plan and is_proven(session, facts):
        return Deployment(first.plan, Done(), None, facts, collect_underlay_choices(facts))
    # Imported late, here and below: a run with nothing to do would wait for sixty modules.
    from .changes import prove_with_egress

    rounds = _Rounds(session, request, confirm, first, facts=facts, surveyed=facts)
    converge(first.plan, rounds.apply_plan, rounds.plan_again)
    for name, warning in describe_open_guards(rounds.facts):
        session.progress(name, warning)
    matrix = prove_with_egress(session, rounds.facts)
    return Deployment(
        first.plan, rounds.done, matrix, rounds.facts, collect_underlay_choices(rounds.surveyed)
    )


def _install_docker_then_deploy(
    session: Session, request: DeploymentRequest, plan: Plan, confirm: ConfirmPlan
) -> Deployment:
    """Apply the plan that installs Docker, deploy the main network, and merge both results."""
    from .changes import apply_plan

    done = Done()
    try:
        apply_plan(session, plan, done)
        session.continue_with(replace(session.fleet, install_docker=False))
        rest = deploy_main_network(session, request, confirm)
    except OverweaveError as e:
        if hosts := list_docker_install_hosts(done.steps):
            e.also.append(f"Docker stays installed on {join_first_items(hosts, 5)}")
        raise
    rest.done.steps[:0] = done.steps
    return replace(rest, plan=Plan(plan.stages + rest.plan.stages))


@dataclass
class _Rounds:
    """What a deployment carries from one plan to the next: the ``latest`` plan and ``facts``, the facts that
    the last preflight has ``surveyed``, and the steps ``done``."""

    session: Session
    request: DeploymentRequest
    confirm: ConfirmPlan
    latest: MainPlan
    facts: FleetFacts
    surveyed: FleetFacts
    done: Done = field(default_factory=Done)

    def apply_plan(self, plan: Plan) -> None:
        """Apply one plan, opening firewalls first if requested, and record the completed steps."""
        from .changes import apply_plan, restore_anchors

        session = self.session
        opened = Done()
        if self.facts.fleet.open_firewall:
            from .open_firewalls import open_firewalls_first, select_provisional_hosts

            plan, opened = open_firewalls_first(
                session, plan, self.measure_again, self.confirm, later=select_provisional_hosts(self.facts)
            )
        changed = session.with_fleet(self.latest.first_movers) if self.latest.first_movers else session
        try:
            applied = apply_plan(changed, plan, opened)
        except OverweaveError as e:
            restore_anchors(changed, plan, e)
            if session.fleet.tunnel and session.fleet.tunnel.is_default:
                e.also.append(DECLINE_HINT)
            raise
        self.done.steps += applied.steps
        self.done.islands = self.done.islands or applied.islands
        session.continue_with(backend_of(session.fleet).roles_after(session.fleet, plan))

    def measure_again(self) -> Plan:
        """Repeat preflight with its network measurements, and return a new plan."""
        checked, self.facts = run_preflight(self.session, replace_network=self.request.replaces_main)
        self.surveyed = self.facts
        self.latest = plan_main_network(self.session, self.request, self.facts, checked)
        return self.latest.plan

    def plan_again(self) -> Plan:
        """Gather fresh facts, plan the remaining changes, and have them confirmed."""
        self.facts = gather_after_election(self.session, self.done.affected_facts)
        if needs_default_tunnel(self.facts) or needs_default_ipsec(self.facts):
            self.measure_again()
        else:
            # Without the survey, the next plan would guess at endpoints that the first one has measured.
            facts = replace(self.facts, survey=self.surveyed.survey, bottleneck=self.surveyed.bottleneck)
            self.latest = plan_main_network(self.session, self.request, facts)
        if self.latest.plan:
            self.confirm(self.latest.plan)
        return self.latest.plan
