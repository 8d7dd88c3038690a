"""`fab deploy-overlay`, step by step."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial

from overweave.core.errors import OverweaveError, refuse
from overweave.core.findings import Finding, Preflight, Severity, refusals
from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.core.parallel import meanwhile
from overweave.core.wording import listed_first
from overweave.overlay.preflight.checks import findings
from overweave.overlay.preflight.firewall import with_option
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.proof_record import is_proven
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan
from overweave.remote.steps.packages import hosts_getting_docker

from . import image_sources, install_docker
from . import plan as overlay_plan
from .chosen import Chosen, choices
from .converge import converge
from .gather import gather_facts
from .gather_details import gather_details
from .images import missing_archives
from .interface.lookup import backend_of
from .layers import folded, rank
from .plan import plan_deployment
from .session import Session
from .tunnel.connections import relays_of


@frozen
class Deployment:
    """``plan`` is the first one with all engines, after the one that installs any. It is empty if nothing had
    to change. ``matrix`` is None if an earlier proof of this very state still holds. ``chosen`` is what
    preflight took for the underlay."""

    plan: Plan
    done: Done
    matrix: Matrix | None
    facts: FleetFacts
    chosen: Chosen


def deploy(
    session: Session,
    *,
    replace_network: bool = False,
    batch: Batch = ALL_AT_ONCE,
    before: Callable[[Plan], None] = lambda plan: None,
    about: Collection[str] = (),
) -> Deployment:
    """Gather facts, run preflight, plan, ask, apply, plan again until nothing differs, and prove.

    ``before`` is called with each plan. It may raise to stop before that plan changes anything. There is a
    second plan if an engine was down or missing: only when it runs do we see what else has to change.
    ``about``: the only hosts that may change, if not all.
    """
    checked, facts = preflight(session, replace_network=replace_network)
    make = partial(make_deployment, session, replace_network=replace_network, batch=batch, about=about)
    plan = make(facts, checked=checked)
    if hosts_getting_docker(plan.steps):
        before(plan)
        rest = partial(
            deploy, session, replace_network=replace_network, batch=batch, before=before, about=about
        )
        return _after_installing_docker(session, plan, rest)
    surveyed, done = facts, Done()
    if not plan and is_proven(session, facts):
        return Deployment(plan, done, None, facts, choices(surveyed))
    # Imported late: a run with nothing to do would wait for sixty modules.
    from .changes import apply_plan, bring_back_anchors, proven_with_egress

    def measure_again() -> Plan:
        nonlocal facts, surveyed
        checked, facts = preflight(session, replace_network=replace_network)
        surveyed = facts
        return make(facts, checked=checked)

    def carry_out(plan: Plan) -> None:
        before(plan)
        opened = Done()
        if facts.fleet.open_firewall:
            from .firewall.run import newcomers, open_first

            plan, opened = open_first(session, plan, measure_again, before, later=newcomers(facts))
        try:
            applied = apply_plan(session, plan, opened)
        except OverweaveError as e:
            bring_back_anchors(session, plan, e)
            raise
        done.steps += applied.steps
        done.islands = done.islands or applied.islands
        session.continue_with(backend_of(session.fleet).roles_after(session.fleet, plan))

    def plan_again() -> Plan:
        nonlocal facts
        facts = gather_facts(session)
        # Without the survey, the next plan would guess at endpoints that the first one has measured.
        return make(replace(facts, survey=surveyed.survey, bottleneck=surveyed.bottleneck))

    converge(plan, carry_out, plan_again)
    return Deployment(plan, done, proven_with_egress(session, facts), facts, choices(surveyed))


def _after_installing_docker(
    session: Session, plan: Plan, deploy_rest: Callable[[], Deployment]
) -> Deployment:
    from .changes import apply_plan

    done = Done()
    try:
        apply_plan(session, plan, done)
        session.continue_with(replace(session.fleet, install_docker=False))
        rest = deploy_rest()
    except OverweaveError as e:
        if hosts := hosts_getting_docker(done.steps):
            e.also.append(f"Docker stays installed on {listed_first(hosts, 5)}")
        raise
    rest.done.steps[:0] = done.steps
    return replace(rest, plan=Plan(plan.stages + rest.plan.stages))


def preflight(session: Session, *, replace_network: bool = False) -> tuple[Preflight, FleetFacts]:
    """Find what would break a deployment. Leaves nothing on the hosts."""
    started = session.clock.monotonic()
    facts = gather_facts(session)
    of_images = meanwhile(partial(image_sources.of_deployment, session, facts))
    facts = gather_details(session, facts)
    problems = sorted([*of_images(), *findings(facts, replace_network=replace_network)], key=rank)
    for refused in missing_archives(session.fleet):
        problems.insert(0, Finding("images.archive", Severity.ERROR, refused.message, fix=refused.hint))
    if session.hanging:
        # Imported late: only such a run needs doctor's modules.
        from .doctor.lower_layers import of_hanging_hosts

        problems += of_hanging_hosts(session, facts, besides=problems)
    problems = with_option(folded(problems, relays_of(facts)), facts)
    return Preflight(session.fleet.names, tuple(problems), session.clock.monotonic() - started), facts


def make_deployment(
    session: Session,
    facts: FleetFacts,
    *,
    replace_network: bool = False,
    batch: Batch = ALL_AT_ONCE,
    checked: Preflight | None = None,
    about: Collection[str] = (),
) -> Plan:
    """The plan of a deployment.

    ``checked`` is the preflight that gathered ``facts``, if there was one. Its warnings are shown. ``about``:
    the only hosts that may change, if not all. Raises `Refused` with everything that prevents the deployment.
    """
    if checked is None:
        refuse(missing_archives(session.fleet))
    problems = checked.findings if checked else None
    if problems and about:
        problems = tuple(overlay_plan.findings_about(problems, about))
    if planned := install_docker.plan(facts, about or facts.fleet.names):
        refuse(refusals(problems or ()))
    else:
        planned = plan_deployment(
            facts, replace_network=replace_network, batch=batch, known=problems, about=about
        )
    for finding in problems or ():
        if finding.severity is Severity.WARNING:
            session.progress(finding.where, finding.line)
    if checked is None:
        refuse(refusals(image_sources.problems(session, facts, planned.steps)))
    return backend_of(facts.fleet).complete_plan(session, facts, planned)
