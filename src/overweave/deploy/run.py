"""`overweave deploy-overlay`, step by step."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from functools import partial

from overweave.checks.gather import gather_after_election
from overweave.checks.gather_details import gather_details
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.preflight.firewall import apply_open_firewall_option
from overweave.checks.preflight.underlay_choices import (
    UnderlayChoices,
    collect_underlay_choices,
    explain_underlay_choices,
    find_failed_private_addresses,
)
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_record import is_proven
from overweave.core.errors import OverweaveError, raise_refusals
from overweave.core.findings import Finding, Preflight, Severity, findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.core.parallel import start_in_background
from overweave.core.wording import join_first_items
from overweave.fleet.converge import converge
from overweave.fleet.interface.lookup import backend_of, with_backend
from overweave.fleet.layers import fold_effects, rank_finding
from overweave.fleet.session import Session
from overweave.network.engines import image_sources, install_docker
from overweave.network.engines.images import refuse_missing_archives
from overweave.network.guard.plans import describe_open_guards
from overweave.network.tunnel.connections import get_configured_relays
from overweave.network.tunnel.default import (
    DECLINE_HINT,
    add_decline_hint,
    add_default_tunnel,
    describe_missing_encryption,
    format_addresses,
    needs_default_tunnel,
    plan_decline_records,
)
from overweave.network.tunnel.move import list_hosts_to_move_first
from overweave.network.underlay.public_paths import find_public_addresses
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, abbreviate_names
from overweave.remote.steps.packages import list_docker_install_hosts

from .plan import downgrade_other_host_errors, plan_deployment


@frozen
class PlannedDeployment:
    """The first plan of a deployment, with the preflight and the facts that it comes from."""

    checked: Preflight
    facts: FleetFacts
    plan: Plan


@frozen
class Deployment:
    """The result of a deployment.

    - ``plan``: the first plan made once all hosts have an engine, preceded by the stages that installed
      engines. It is empty if nothing had to change.
    - ``done``: the record of the completed steps.
    - ``matrix``: the result of the connectivity test; None if an earlier test of this exact state still
      holds.
    - ``chosen``: what the preflight checks chose for the underlay (the hosts' own network).
    """

    plan: Plan
    done: Done
    matrix: Matrix | None
    facts: FleetFacts
    chosen: UnderlayChoices


def deploy(
    session: Session,
    *,
    replace_network: bool = False,
    batch: Batch = ALL_AT_ONCE,
    before: Callable[[Plan], object] = lambda plan: None,
    about: Collection[str] = (),
    gathered: FleetFacts | None = None,
    planned: PlannedDeployment | None = None,
) -> Deployment:
    """Deploy the container network: run preflight, apply plans until nothing differs, then test connectivity.

    ``before`` is called with each plan. It may raise to stop before that plan changes anything. There is a
    second plan if an engine was down or missing: only when it runs do we see what else has to change.
    ``about`` names the only hosts that may change, if not all. Pass ``gathered`` if the facts are fresh, or
    ``planned`` to begin with a plan that was just made.
    """
    make_next_plan = partial(
        build_deployment_plan, session, replace_network=replace_network, batch=batch, about=about
    )
    if planned is None:
        checked, facts = run_preflight(session, replace_network=replace_network, gathered=gathered)
        planned = PlannedDeployment(checked, facts, make_next_plan(facts, checked=checked))
    facts = planned.facts
    plan = planned.plan
    if list_docker_install_hosts(plan.steps):
        before(plan)
        deploy_rest = partial(
            deploy, session, replace_network=replace_network, batch=batch, before=before, about=about
        )
        return _install_docker_then_deploy(session, plan, deploy_rest)
    if not plan and is_proven(session, facts):
        return Deployment(plan, Done(), None, facts, collect_underlay_choices(facts))
    # Imported late, here and below: a run with nothing to do would wait for sixty modules.
    from .changes import prove_with_egress

    rounds = _Rounds(session, make_next_plan, before, replace_network, facts=facts, surveyed=facts)
    converge(plan, rounds.apply_plan, rounds.plan_again)
    for name, warning in describe_open_guards(rounds.facts):
        session.progress(name, warning)
    matrix = prove_with_egress(session, rounds.facts)
    return Deployment(plan, rounds.done, matrix, rounds.facts, collect_underlay_choices(rounds.surveyed))


@dataclass
class _Rounds:
    """What a deployment carries from one plan to the next: the latest ``facts``, those that the last
    preflight has ``surveyed``, and the steps ``done``."""

    session: Session
    make_plan: Callable[..., Plan]
    before: Callable[[Plan], object]
    replace_network: bool
    facts: FleetFacts
    surveyed: FleetFacts
    done: Done = field(default_factory=Done)

    def apply_plan(self, plan: Plan) -> None:
        """Apply one plan, opening firewalls first if requested, and record the completed steps."""
        from .changes import apply_plan, restore_anchors

        session = self.session
        self.before(plan)
        opened = Done()
        if self.facts.fleet.open_firewall:
            from .open_firewalls import open_firewalls_first, select_provisional_hosts

            plan, opened = open_firewalls_first(
                session, plan, self.measure_again, self.before, later=select_provisional_hosts(self.facts)
            )
        members = _narrow_to_first_movers(session, self.facts)
        changed = session.with_fleet(members.fleet) if members else session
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
        checked, self.facts = run_preflight(self.session, replace_network=self.replace_network)
        self.surveyed = self.facts
        return self.make_plan(self.facts, checked=checked)

    def plan_again(self) -> Plan:
        """Gather fresh facts and plan the remaining changes, reusing preflight's network measurements."""
        self.facts = gather_after_election(self.session, self.done.affected_facts)
        if needs_default_tunnel(self.facts):
            return self.measure_again()
        # Without the survey, the next plan would guess at endpoints that the first one has measured.
        return self.make_plan(
            replace(self.facts, survey=self.surveyed.survey, bottleneck=self.surveyed.bottleneck)
        )


def _install_docker_then_deploy(
    session: Session, plan: Plan, deploy_rest: Callable[[], Deployment]
) -> Deployment:
    """Apply the plan that installs Docker, then call ``deploy_rest`` to deploy the network, and merge both
    results."""
    from .changes import apply_plan

    done = Done()
    try:
        apply_plan(session, plan, done)
        session.continue_with(replace(session.fleet, install_docker=False))
        rest = deploy_rest()
    except OverweaveError as e:
        if hosts := list_docker_install_hosts(done.steps):
            e.also.append(f"Docker stays installed on {join_first_items(hosts, 5)}")
        raise
    rest.done.steps[:0] = done.steps
    return replace(rest, plan=Plan(plan.stages + rest.plan.stages))


def run_preflight(
    session: Session, *, replace_network: bool = False, gathered: FleetFacts | None = None
) -> tuple[Preflight, FleetFacts]:
    """Find what would break a deployment. Leaves nothing on the hosts.

    It also decides what keeps the hosts' traffic off a public network, for the rest of the session: a private
    subnet that passes its tests, or else the tunnel.
    """
    started = session.clock.monotonic()
    facts = gathered or gather_after_election(session)
    while True:
        if needs_default_tunnel(facts):
            public = format_addresses(find_public_addresses(facts))
            session.progress("", f"chose the encrypted tunnel, because of public addresses: {public}")
            session.continue_with(add_default_tunnel(facts))
            facts = facts.with_fleet(session.fleet)
        problems, tested = _test_hosts(session, facts, replace_network=replace_network)
        failed, why = find_failed_private_addresses(tested, problems)
        if not failed:
            break
        session.progress("", f"the private addresses {abbreviate_names(sorted(failed))} fail the test: {why}")
        session.continue_with(replace(facts.fleet, failed_addresses=facts.fleet.failed_addresses | failed))
        facts = facts.with_fleet(session.fleet)
    for line in explain_underlay_choices(tested):
        session.progress("", line)
    findings = tuple(add_decline_hint(problems, tested.fleet))
    return Preflight(session.fleet.names, findings, session.clock.monotonic() - started), tested


def _test_hosts(
    session: Session, facts: FleetFacts, *, replace_network: bool
) -> tuple[list[Finding], FleetFacts]:
    """Test the hosts and the paths between them. Return the findings, and the facts with all measurements."""
    await_image_findings = start_in_background(partial(image_sources.check_deployment_images, session, facts))
    facts = gather_details(session, facts)
    problems = sorted(
        [*await_image_findings(), *run_preflight_checks(facts, replace_network=replace_network)],
        key=rank_finding,
    )
    for refused in refuse_missing_archives(session.fleet):
        problems.insert(0, Finding("images.archive", Severity.ERROR, refused.message, fix=refused.hint))
    if session.hanging:
        # Imported late: only such a run needs doctor's modules.
        from overweave.checks.doctor.lower_layers import find_hanging_host_outages

        problems += find_hanging_host_outages(session, facts, already_found=problems)
    return apply_open_firewall_option(fold_effects(problems, get_configured_relays(facts)), facts), facts


def _narrow_to_first_movers(session: Session, facts: FleetFacts) -> FleetFacts | None:
    """Return the facts of the members alone, with the roles that they have among themselves, if they move
    into the tunnel before new hosts join. Else return None."""
    names = list_hosts_to_move_first(facts)
    if not names or install_docker.plan_docker_install(facts, facts.fleet.names):
        return None
    hosts = {name: facts.hosts[name] for name in names}
    fleet = with_backend(replace(facts.fleet, hosts=session.wanted.only(names).hosts), hosts)
    return replace(facts, fleet=fleet, hosts=hosts)


def build_deployment_plan(
    session: Session,
    facts: FleetFacts,
    *,
    replace_network: bool = False,
    batch: Batch = ALL_AT_ONCE,
    checked: Preflight | None = None,
    about: Collection[str] = (),
) -> Plan:
    """Return the plan of a deployment.

    ``checked`` is the preflight that gathered ``facts``, if there was one; its warnings are shown. If
    ``about`` names hosts, only these may change, unless the others move into the tunnel for them.
    Raises `Refused` with everything that prevents the deployment.
    """
    if checked is None:
        raise_refusals(refuse_missing_archives(session.fleet))
    problems = checked.findings if checked else None
    members = _narrow_to_first_movers(session, facts)
    if problems and about and not members:
        problems = tuple(downgrade_other_host_errors(problems, about))
    if planned := install_docker.plan_docker_install(facts, about or facts.fleet.names):
        raise_refusals(findings_to_refusals(problems or ()))
    elif members:
        planned = plan_deployment(members, replace_network=replace_network, batch=batch, known=problems)
        waiting = abbreviate_names(name for name in facts.fleet.names if name not in members.hosts)
        session.progress("", f"the overlay moves into the tunnel first; a second plan then adds {waiting}")
        facts = members
    else:
        planned = plan_deployment(
            facts, replace_network=replace_network, batch=batch, known=problems, about=about
        )
        planned = Plan(planned.stages + plan_decline_records(facts).stages)
    for finding in problems or ():
        if finding.severity is Severity.WARNING:
            session.progress(finding.where, finding.line)
    if checked and (line := describe_missing_encryption(facts.fleet, planned)):
        session.progress("", line)
    if checked is None:
        raise_refusals(findings_to_refusals(image_sources.check_image_steps(session, facts, planned.steps)))
    return backend_of(facts.fleet).complete_plan(session, facts, planned)
