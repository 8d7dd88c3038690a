"""A change to projects: `up`, `rollback`, `drain`, the fail-over, and the way back from any of them."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from overweave.agent.model.releases import ROLLBACK
from overweave.checks.check.verdict import CheckVerdict
from overweave.checks.gather import begin_gathering
from overweave.checks.probing.check_agents import CheckAgents
from overweave.core.errors import OverweaveError, Refused
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.deploy.changes import apply_plan
from overweave.fleet.session import Session
from overweave.network.planning.abandoned import RemoveOldCopy
from overweave.projects.change.data_questions import read_new_volumes
from overweave.projects.change.failure import DescribeStranded, undo_failure
from overweave.projects.change.held_files import check_held_files
from overweave.projects.change.held_releases import await_held_services, limit_holds
from overweave.projects.change.model import Change, Checkout, Kept, Networks
from overweave.projects.change.network_stops import add_network_stops
from overweave.projects.change.orders import Order, list_away, read_orders
from overweave.projects.change.plan import ChangePlan, plan_change
from overweave.projects.change.release_visits import add_release_visits
from overweave.projects.change.rounds import Round, plan_round
from overweave.projects.change.verdict import check_result
from overweave.projects.change.visits import (
    Rows,
    add_answered,
    prepare_site_check,
    record_answers,
    visit_and_record,
)
from overweave.projects.check.placements import confirm_outcomes
from overweave.projects.check.visits_around import VisitsAround
from overweave.projects.planning.monitors import add_optional_monitor
from overweave.projects.planning.outcomes import Outcomes
from overweave.projects.planning.releases import plan_first_release
from overweave.projects.releases.history import Target, find_history
from overweave.projects.steps.services import choose_wait
from overweave.projects.survey.facts import survey_project
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.apply.fleet_context import Done
from overweave.remote.steps import Plan, make_plan
from overweave.remote.steps.endpoints import ReattachContainer

from .change_networks import NetworkWork, apply_network_work, plan_network_work, restart_unreplaced
from .model import NO_AFTERCARE, Applied, Confirm, OnePlan, Operation, Proposal
from .questions import PASSING, make_question
from .run import Unattended, run_operation


@frozen
class PlannedChange:
    """The ``first`` round of a change, and the work on the ``networks`` before it."""

    first: Round
    networks: NetworkWork

    @property
    def whole(self) -> ChangePlan:
        return self.first.whole


@frozen
class ChangeResult:
    """What a change has done. After a failed proof of the networks, it has started no service. ``verdict`` is
    that of the final check, which also has the errors for the ``held_files``."""

    planned: ChangePlan
    is_healthy: bool
    verdict: CheckVerdict | None = None
    services: Mapping[str, Outcomes] = field(default_factory=dict)
    held_files: Sequence[Finding] = ()


@frozen
class ChangeProjects(Operation[PlannedChange, ChangeResult]):
    """Carry out a change; `read_change` makes this operation. `Refused` comes before any service is touched,
    and any other error says what has become of the projects.

    It needs no aftercare: its steps publish the addresses, and its final check, for which it has the
    ``agents``, makes the visits.
    """

    change: Change
    orders: Sequence[Order]
    agents: CheckAgents
    describe_stranded: DescribeStranded

    def propose(self, session: Session) -> Proposal[PlannedChange]:
        change = self.change
        first = plan_round(session, change, self.orders)
        planned = first.whole
        # New monitors would not know the hosts that are away.
        if change.networks is Networks.DEPLOY and not list_away(session):
            session.continue_with(add_optional_monitor(session.fleet, planned.projects))
        # The programs of the final check start beside the last stage before it, and delay no earlier one.
        if change.is_checked and not planned.plan and not session.is_dry_run:
            self.agents.start_early()
        networks = plan_network_work(session, planned)
        early = len(first.planned.preparation.stages) if _prepares_first(planned, networks.plan) else 0
        return Proposal(
            Plan(planned.plan.stages[:early] + networks.plan.stages + planned.plan.stages[early:]),
            PlannedChange(first._replace(whole=add_network_stops(planned, networks.plan)), networks),
            change.question if any(project.changes for project in planned.projects) else "",
            networks.findings,
            aftercare=NO_AFTERCARE,
        )

    def apply(
        self, session: Session, proposal: Proposal[PlannedChange], confirm: Confirm
    ) -> Applied[ChangeResult]:
        change, first, work = self.change, proposal.details.first, proposal.details.networks
        visits = VisitsAround(change.instructions.timeout)
        has_visits = proposal.plan and change.is_checked
        answered = visit_and_record(session, visits, first.whole.projects) if has_visits else {}
        rounds = _Rounds(session, confirm, work, visits, answered, self.describe_stranded)
        early = _EarlyPreparation(rounds, self.orders, first)
        with _restart_unreplaced_after(session):
            networks = apply_network_work(session, first.whole, work, confirm, early.prepare_for)
            applied = early.plan.stages + networks.plan.stages
            if networks.proof and networks.proof.failed:
                return Applied(Plan(applied), ChangeResult(first.whole, is_healthy=False), networks.proof)
            if change.is_checked and first.whole.plan and not networks.plan:
                self.agents.start_early()
            has_moved = any(isinstance(s, ReattachContainer | RemoveOldCopy) for s in networks.plan.steps)
            if has_moved or early.plan or not first.whole.is_complete:
                first = _plan_again(session, self.orders, early.first, networks.plan)
                if not first.whole.is_complete:
                    raise Refused(
                        "some host has no Python 3.8 or later",
                        hint="`overweave preflight` names it; install python3 there",
                    )
                rounds.confirm_plan(first)
            planned = rounds.apply_all(first)
        # A deployment may have installed Python since the agents started.
        result = _judge_change(session, planned, work, visits, None if networks.plan else self.agents)
        return Applied(Plan(applied + planned.plan.stages), result, networks.proof)


def _disturbs_containers(networks: Plan) -> bool:
    return bool(make_question(networks).list_subjects(*PASSING))


def _prepares_first(planned: ChangePlan, networks: Plan) -> bool:
    """Return whether the images and the first copies of a change precede the steps for its networks."""
    return planned.is_complete and not planned.change.one_off and _disturbs_containers(networks)


def _plan_again(session: Session, orders: Sequence[Order], former: Round, networks: Plan) -> Round:
    """Plan the first round anew, once the hosts have changed. It still tells of the whole run: what the
    ``networks`` stop, and what has been built or stopped since the ``former`` plan."""
    found = plan_round(session, former.whole.change, _remember_macs(orders, former.whole))
    told = {project.name: project for project in former.whole.projects if former.whole.is_complete}

    def correct_plan(planned: ChangePlan) -> ChangePlan:
        projects = [
            replace(p, places=before.places, outcomes=before.outcomes)
            if (before := told.get(p.name)) and before.hosts == p.hosts
            else p
            for p in planned.projects
        ]
        return add_network_stops(replace(planned, projects=projects), networks)

    return found._replace(whole=correct_plan(found.whole), planned=correct_plan(found.planned))


@contextlib.contextmanager
def _restart_unreplaced_after(session: Session) -> Iterator[None]:
    try:
        yield
    except OverweaveError:
        with contextlib.suppress(OverweaveError), session.cancel.lifted():
            restart_unreplaced(session)
        raise
    restart_unreplaced(session)


@dataclass
class _EarlyPreparation:
    """Builds, pulls and copies before the networks disturb a container. ``plan`` has what it has applied."""

    rounds: _Rounds
    orders: Sequence[Order]
    first: Round
    plan: Plan = field(default_factory=Plan)

    def prepare_for(self, networks: Plan) -> None:
        if self.plan or not _disturbs_containers(networks):
            return
        if not self.first.whole.is_complete:
            # Some host has only now got Docker or Python.
            self.first = _plan_again(self.rounds.session, self.orders, self.first, networks)
        if _prepares_first(planned := self.first.planned, networks):
            self.plan = self.rounds.apply_preparation(planned)


def _remember_macs(orders: Sequence[Order], planned: ChangePlan) -> list[Order]:
    """Return the orders with the MAC addresses that the way back from an adoption needs, and that the move to
    other networks has dropped."""
    macs = {project.name: project.adoption.macs for project in planned.projects if project.adoption}
    return [replace(o, intent=replace(o.intent, macs=macs.get(o.bundle.name, {}))) for o in orders]


@contextlib.contextmanager
def read_change(
    session: Session,
    change: Change,
    who: str = "",
    describe_stranded: DescribeStranded = lambda planned, found: (),
) -> Iterator[ChangeProjects]:
    """Read the projects of a change, and yield its operation. Their kept files exist until the block ends."""
    change = replace(change, projects=[_give_target(session, project) for project in change.projects])
    with tempfile.TemporaryDirectory(prefix="overweave-") as work:
        agents = CheckAgents(session)
        if change.networks is not Networks.LEAVE and not session.is_dry_run:
            begin_gathering(session)
        change, orders = read_orders(session, change, Path(work), who)
        yield ChangeProjects(change, orders, agents, describe_stranded)


@frozen
class RecordFirstRelease(OnePlan[None]):
    """Make a release of what runs, for a project that is older than releases."""

    project: Kept

    def propose(self, session: Session) -> Proposal[None]:
        name = self.project.name
        plan = make_plan(plan_first_release(RemoteProject(name), self.project.states))
        if session.is_dry_run or not plan:
            raise Refused(
                f"{name} has no release yet",
                hint="leave --dry-run out, which can't record one" if plan else "`overweave up` records one",
            )
        return Proposal(plan, None, aftercare=NO_AFTERCARE)


def _give_target(session: Session, project: Checkout | Kept) -> Checkout | Kept:
    if isinstance(project, Checkout) or project.target:
        return project
    run_operation(session, RecordFirstRelease(project), Unattended())
    states = survey_project(session, project.name)
    history = find_history(states)
    return replace(project, states=states, target=Target(history["current"], history["running"]))


@frozen
class _Rounds:
    """Applies the projects' plans, round by round. ``answered`` has the sites for their new records."""

    session: Session
    confirm: Confirm
    networks: NetworkWork
    visits: VisitsAround
    answered: Mapping[str, Rows]
    describe_stranded: DescribeStranded

    def confirm_plan(self, current: Round) -> None:
        """Have a round confirmed that was planned after the proposal."""
        self.confirm.confirm_proposal(Proposal(current.whole.plan, PlannedChange(current, self.networks)))

    def apply_preparation(self, planned: ChangePlan) -> Plan:
        """Apply what touches nothing that runs, and return it. A failure leaves an adoption to plain Compose:
        its way back would record the project, which would then keep its bridges."""
        with contextlib.nullcontext(Done()) if planned.adopts else self._undo_failure(planned) as done:
            if planned.preparation:
                apply_plan(self.session, planned.preparation, done)
        return planned.preparation

    def apply_all(self, first: Round) -> ChangePlan:
        """Carry out a change from its first round on. Return its plan, with the steps that were applied."""
        planned = self._apply_round(first)
        if not first.rest:
            return planned
        stages, current = planned.plan.stages, first
        while current.rest:
            current = plan_round(self.session, planned.change, current.rest, is_first=False)
            self.confirm_plan(current)
            stages += self._apply_round(current).plan.stages
        return replace(first.whole, plan=Plan(stages))

    def _apply_round(self, current: Round) -> ChangePlan:
        """Apply a round, and return the plan that was carried out. One that guesses at the volumes of new
        images gets these first, and is planned anew if it was wrong."""
        session, planned = self.session, current.planned
        guesses = [(p.name, name, guess) for p in planned.projects for name, guess in p.guesses.items()]
        if guesses:
            with self._undo_failure(planned) as done:
                if planned.preparation:
                    apply_plan(session, planned.preparation, done)
                found = {project.name: read_new_volumes(session, project) for project in planned.projects}
                if all(guess.volumes == tuple(found[project][name]) for project, name, guess in guesses):
                    self._apply_steps(
                        planned, Plan(planned.plan.stages[len(planned.preparation.stages) :]), done
                    )
                    return planned
                orders = [
                    replace(o, intent=replace(o.intent, volumes=found[o.bundle.name])) for o in current.orders
                ]
                planned = plan_change(session, planned.change, orders)
                self.confirm_plan(Round(planned, orders, planned))
        with self._undo_failure(planned) as done:
            self._apply_steps(planned, planned.plan, done)
        return planned

    def _apply_steps(self, planned: ChangePlan, plan: Plan, done: Done) -> None:
        change, plan = planned.change, add_answered(plan, self.answered)
        # Whoever asks for a rollback wants that release, whatever the inventory expects of the present one.
        if change.undoes_failure and change.cause.kind != ROLLBACK:
            plan = add_release_visits(self.session, self.visits, plan, planned.projects)
        if plan:
            apply_plan(self.session, plan, done)
            names = (project.name for project in planned.projects)
            await_held_services(self.session, names, choose_wait(self.visits.timeout))

    @contextlib.contextmanager
    def _undo_failure(self, planned: ChangePlan) -> Iterator[Done]:
        """Yield the record of a block's steps, and undo them if it fails. Callers wait for that, too."""
        session, undo = self.session, partial(_run_way_back, self.session)
        with (
            limit_holds(session, [project.name for project in planned.projects]),
            undo_failure(
                session, planned, undo, self.describe_stranded, is_trusted=self.networks.is_trusted
            ) as done,
        ):
            yield done


def _run_way_back(session: Session, change: Change) -> Sequence[Finding]:
    """Run the change that undoes a failed one. The failed run must not get to ask about its plans."""
    unasked = replace(session, before_plans=[])
    with read_change(unasked, change) as operation:
        outcome = run_operation(unasked, operation, Unattended())
    return outcome.applied.result.held_files if outcome else ()


def _judge_change(
    session: Session,
    planned: ChangePlan,
    networks: NetworkWork,
    visits: VisitsAround,
    agents: CheckAgents | None,
) -> ChangeResult:
    """Check the projects after their steps, and record which sites answer."""
    held = check_held_files(session, planned)
    if not planned.change.is_checked or not planned.projects:
        return ChangeResult(planned, is_healthy=not held, held_files=held)
    sites = prepare_site_check(session, visits, planned.projects)
    verdict = check_result(session, planned, agents, sites, held, is_trusted=networks.is_trusted)
    record_answers(sites, planned.projects)
    services = {p.name: confirm_outcomes(p, sites.projects.get(p.name, {})) for p in planned.projects}
    return ChangeResult(planned, verdict.healthy and not held, verdict, services, held)
