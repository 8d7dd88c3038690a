"""Runs a change: plan, ask, apply, undo, check. Every task that changes a project's release goes through
here."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from pathlib import Path

from overweave.agent.model.releases import ROLLBACK
from overweave.checks.check.run import check_projects
from overweave.checks.check.verdict import CheckVerdict
from overweave.checks.gather import begin_gathering
from overweave.checks.probing.check_agents import CheckAgents
from overweave.checks.proof.matrix import Matrix
from overweave.core.errors import ConnectionProblem, FleetError, Interrupted, OverweaveError, Refused
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.deploy.changes import apply_plan
from overweave.fleet.session import Session
from overweave.projects.check.placements import check_placements, confirm_outcomes
from overweave.projects.data.stranded import Stranded, find_stranded
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.planning.monitors import add_optional_monitor
from overweave.projects.planning.outcomes import Outcomes
from overweave.projects.planning.releases import plan_first_release
from overweave.projects.releases.history import Target, find_history
from overweave.projects.steps.one_offs import ReturnTags
from overweave.projects.steps.services import StartServices
from overweave.projects.survey.facts import survey_host, survey_project
from overweave.projects.survey.remote import RemoteProject, forget_programs
from overweave.projects.visits.rounds import SiteCheck
from overweave.remote.apply.fleet_context import Done
from overweave.remote.steps import Plan, Stage, make_plan

from .data_questions import read_new_volumes
from .held_files import check_held_files
from .model import Change, Checkout, Kept, Networks
from .networks import NetworkWork, find_faults_below, list_warnings, prepare_networks, preview_networks
from .plan import ChangePlan, Order, list_away, plan_change, read_orders
from .rounds import Round, plan_round
from .undo import for_undo
from .visits import ChangeVisits


@frozen
class Operator:
    """Whoever runs a change.

    ``confirm`` is called with all steps before the first one runs, and again whenever more has become known.
    ``describe_stranded`` words the services that a failure has left between two hosts.
    """

    who: str = ""
    confirm: Callable[[ChangePlan, Plan], None] = lambda planned, plan: None
    describe_stranded: Callable[[ChangePlan, Sequence[Stranded]], Iterable[str]] = lambda planned, found: ()


@frozen
class Outcome:
    """What a change has done, or would do.

    ``plan`` has all steps, also those of the networks. After a failed ``proof``, no service was started.
    A dry run has the ``findings`` of preflight and the projects' ``warnings``,
    and ``verdict`` is that of the final check. That also has the errors for the ``held_files``.
    """

    planned: ChangePlan
    plan: Plan
    proof: Matrix | None = None
    findings: Sequence[Finding] = ()
    warnings: Sequence[Finding] = ()
    verdict: CheckVerdict | None = None
    services: Mapping[str, Outcomes] = field(default_factory=dict)
    held_files: Sequence[Finding] = ()

    @property
    def is_healthy(self) -> bool:
        has_failed = (self.proof and self.proof.failed) or self.held_files
        return not has_failed and (not self.verdict or self.verdict.healthy)


def run_change(session: Session, change: Change, operator: Operator, *, dry_run: bool = False) -> Outcome:
    """Carry out a change, or only plan it. Raises `Refused` before any service is touched; any other error
    says what has become of the projects."""
    change = _record_first_releases(session, change, dry_run=dry_run)
    with tempfile.TemporaryDirectory(prefix="overweave-") as work:
        agents = CheckAgents(session)
        if change.networks is not Networks.LEAVE and not dry_run:
            begin_gathering(session)
        change, orders = read_orders(session, change, Path(work), operator.who)
        first = plan_round(session, change, orders)
        planned = first.whole
        # New monitors would not know the hosts that are away.
        if change.networks is Networks.DEPLOY and not list_away(session):
            session.continue_with(add_optional_monitor(session.fleet, planned.projects))
        if dry_run:
            networks = preview_networks(session, planned)
            plan, warnings = (
                Plan(networks.plan.stages + planned.plan.stages),
                list_warnings(planned, session.found),
            )
            return Outcome(planned, plan, findings=networks.findings, warnings=warnings)
        # Whoever asks for a rollback wants that release, whatever the inventory expects of the present one.
        fails_release = change.undoes_failure and change.cause.kind != ROLLBACK
        visits = ChangeVisits(session, change.instructions.timeout, fails_release=fails_release)
        operator = _add_first_visits(operator, visits)
        # The programs of the final check start beside the last stage before it, and delay no earlier one.
        if change.is_checked and not planned.plan:
            agents.start_early()
        networks = prepare_networks(session, planned, lambda plan: operator.confirm(planned, plan))
        if networks.proof and networks.proof.failed:
            return Outcome(planned, networks.plan, networks.proof)
        if change.is_checked and planned.plan and not networks.plan:
            agents.start_early()
        if not planned.is_complete or networks.has_changed_containers:
            first = plan_round(session, change, orders)
            planned = first.whole
        if not planned.is_complete:
            raise Refused(
                "some host has no Python 3.8 or later",
                hint="`overweave preflight` names it; install python3 there",
            )
        planned = _apply_rounds(session, first, operator, networks, visits)
    held = check_held_files(session, planned)
    outcome = Outcome(
        planned, Plan(networks.plan.stages + planned.plan.stages), networks.proof, held_files=held
    )
    if not change.is_checked or not planned.projects:
        return outcome
    sites = visits.prepare_check(planned.projects)
    verdict = _check_result(session, planned, networks, agents, sites, held)
    visits.record_answers(sites, planned.projects)
    services = {p.name: confirm_outcomes(p, sites.projects.get(p.name, {})) for p in planned.projects}
    return replace(outcome, verdict=verdict, services=services)


def _add_first_visits(operator: Operator, visits: ChangeVisits) -> Operator:
    """Return an operator after whose consent to any step the sites are visited. So that comes before the
    networks are touched, and a run with nothing to do leaves it out."""

    def confirm(planned: ChangePlan, plan: Plan) -> None:
        operator.confirm(planned, plan)
        if plan and planned.change.is_checked:
            visits.visit_before(planned.projects)

    return replace(operator, confirm=confirm)


def _record_first_releases(session: Session, change: Change, *, dry_run: bool) -> Change:
    """Make a release of what runs, for each kept project that is older than releases."""

    def give_target(project: Checkout | Kept) -> Checkout | Kept:
        if isinstance(project, Checkout) or project.target:
            return project
        plan = make_plan(plan_first_release(RemoteProject(project.name), project.states))
        if dry_run or not plan:
            raise Refused(
                f"{project.name} has no release yet",
                hint="leave --dry-run out, which can't record one" if plan else "`overweave up` records one",
            )
        apply_plan(session, plan)
        states = survey_project(session, project.name)
        history = find_history(states)
        return replace(project, states=states, target=Target(history["current"], history["running"]))

    return replace(change, projects=[give_target(project) for project in change.projects])


def _apply_rounds(
    session: Session, first: Round, operator: Operator, networks: NetworkWork, visits: ChangeVisits
) -> ChangePlan:
    """Carry out a change from its first round on. Return its plan, with the steps that were applied."""
    planned = _apply_round(session, first, operator, networks, visits)
    if not first.rest:
        return planned
    stages, current = planned.plan.stages, first
    while current.rest:
        current = plan_round(session, planned.change, current.rest, is_first=False)
        stages += _apply_round(session, current, operator, networks, visits).plan.stages
    return replace(first.whole, plan=Plan(stages))


def _apply_round(
    session: Session, current: Round, operator: Operator, networks: NetworkWork, visits: ChangeVisits
) -> ChangePlan:
    planned = current.planned
    operator.confirm(current.whole, current.whole.plan)
    if any(project.guesses for project in planned.projects):
        return _apply_with_new_images(session, planned, current.orders, operator, networks, visits)
    with _undo_failure(session, planned, operator, networks) as done:
        _apply_steps(session, visits.complete_plan(planned.plan, planned.projects), done)
    return planned


def _apply_steps(session: Session, plan: Plan, done: Done) -> None:
    if plan:
        apply_plan(session, plan, done)


def _apply_with_new_images(
    session: Session,
    planned: ChangePlan,
    orders: Sequence[Order],
    operator: Operator,
    networks: NetworkWork,
    visits: ChangeVisits,
) -> ChangePlan:
    """Get the images, and plan anew if one declares other volumes than its predecessor. Return the plan that
    was carried out."""
    with _undo_failure(session, planned, operator, networks) as done:
        _apply_steps(session, planned.preparation, done)
        found = {project.name: read_new_volumes(session, project) for project in planned.projects}
        guesses = ((p.name, name, guess) for p in planned.projects for name, guess in p.guesses.items())
        if all(guess.volumes == tuple(found[project][name]) for project, name, guess in guesses):
            rest = Plan(planned.plan.stages[len(planned.preparation.stages) :])
            _apply_steps(session, visits.complete_plan(rest, planned.projects), done)
            return planned
        orders = [replace(o, intent=replace(o.intent, volumes=found[o.bundle.name])) for o in orders]
        revised = plan_change(session, planned.change, orders)
        operator.confirm(revised, revised.plan)
    with _undo_failure(session, revised, operator, networks) as done:
        _apply_steps(session, visits.complete_plan(revised.plan, revised.projects), done)
    return revised


@contextlib.contextmanager
def _undo_failure(
    session: Session, planned: ChangePlan, operator: Operator, networks: NetworkWork
) -> Iterator[Done]:
    """Yield the record of the steps that the block completes. If it fails, take the way back, and add to the
    error what has become of the projects."""
    done = Done()
    try:
        yield done
    except OverweaveError as e:
        stranded = [
            found
            for project in planned.projects
            for found in find_stranded(project.name, project.moving.items(), planned.plan.steps, done.steps)
        ]
        causes = e.failures if isinstance(e, FleetError) else [e]
        is_lost, is_interrupted = (
            any(isinstance(c, kind) for c in causes) for kind in (ConnectionProblem, Interrupted)
        )
        # Ctrl-C ends a run at once, unless that would leave a service stopped.
        stopped = {found.project for found in stranded if not found.has_started}
        projects = [p for p in planned.projects if p.name in stopped or not is_interrupted]
        with session.cancel.lifted() as was_cancelled:
            if was_cancelled:
                forget_programs(session)
            if planned.change.one_off and not is_lost:
                e.also += _return_lent_tags(session, planned)
            if planned.change.undoes_failure and projects and not is_lost:
                e.also += _undo_projects(session, planned, projects, causes, done)
            e.also += operator.describe_stranded(
                planned, [_look_at_source(session, s, causes) for s in stranded]
            )
        if networks.is_trusted and not (is_lost or is_interrupted):
            e.also += (f"{f.where}: {f.line}".removeprefix(": ") for f in find_faults_below(session))
        raise


def _return_lent_tags(session: Session, planned: ChangePlan) -> list[str]:
    """Undo what the images of a one-off container have done to the release's tags. Return why that failed."""
    try:
        for step in (step for step in planned.plan.steps if isinstance(step, ReturnTags)):
            apply_plan(session, make_plan(Stage("tags", (step,))))
    except OverweaveError as e:
        return ["a tag of the release may mean the new image until the next `up`:", *str(e).splitlines()]
    return []


def _look_at_source(session: Session, stranded: Stranded, causes: Sequence[OverweaveError]) -> Stranded:
    """Return a service with what its source shows now, if that answers."""
    is_lost = any(isinstance(cause, ConnectionProblem) and cause.host == stranded.source for cause in causes)
    if not (stranded.has_started or is_lost):
        with contextlib.suppress(OverweaveError):
            state = survey_host(session, stranded.source).get_state(stranded.project)
            is_back, is_unfinished = state.runs(stranded.service), state.record["history"]["unfinished"]
            is_placed = stranded.source in state.record["placement"]["services"].get(stranded.service, ())
            return stranded._replace(is_back=is_back, is_settled=is_back and is_placed and not is_unfinished)
    return stranded


def _undo_projects(
    session: Session,
    planned: ChangePlan,
    projects: Sequence[ProjectPlan],
    causes: Sequence[OverweaveError],
    done: Done,
) -> list[str]:
    """Return projects to what they ran before, and return the lines that say what has become of them."""
    lines: list[str] = []
    unannounced = list(causes)
    started = {
        (s.project.name, name) for s in done.steps if isinstance(s, StartServices) for name in s.services
    }
    arrived = {p.name: [name for name in p.moving if (p.name, name) in started] for p in planned.projects}
    joint = [name for project in planned.projects if project.is_joint for name in arrived[project.name]]
    for project in projects:
        try:
            states = survey_project(session, project.name)
            undoing = for_undo(
                planned.change, project, states, joint if project.is_joint else arrived[project.name]
            )
            if undoing.change:
                while unannounced:
                    # Only the reason for the way back: the error at the end has the log.
                    cause = unannounced.pop(0)
                    session.progress(cause.host, cause.message.partition("\n")[0].removesuffix(":"))
                run_change(session, undoing.change, Operator())
            lines += undoing.lines
        except Interrupted:
            raise
        except OverweaveError as e:
            lines += (f"{project.name} could not be returned to its former release:", *str(e).splitlines())
    if (mark := planned.change.mark) and (mark.drain or mark.former):
        lines.append(
            f"{mark.host} stays marked as drained, until `overweave drain {mark.host} --undo` succeeds"
        )
    return lines


def _check_result(
    session: Session,
    planned: ChangePlan,
    networks: NetworkWork,
    agents: CheckAgents,
    sites: SiteCheck,
    held: Sequence[Finding],
) -> CheckVerdict:
    names = [project.name for project in planned.projects]
    ignored = {(project.name, name) for project in planned.projects for name in _list_untouched(project)}
    warnings = list_warnings(planned, session.found)
    verdict = check_projects(
        session,
        names,
        lambda: [*check_placements(session, names, ignored, is_patient=True, sites=sites), *held, *warnings],
        # A deployment may have installed Python since they started.
        None if networks.plan else agents,
    )
    verdict = replace(verdict, visits=sites.visits)
    if networks.is_trusted and verdict.failures:
        return replace(verdict, findings=(*find_faults_below(session), *verdict.findings))
    return verdict


def _list_untouched(project: ProjectPlan) -> list[str]:
    """Return the services that need not run after a change: those that it has left out, and those that were
    stopped and that it has not started."""
    idle = (name for name in project.places if not any(state.runs(name) for state in project.states.values()))
    return [*project.bundle.unselected, *(name for name in idle if name not in project.started)]
