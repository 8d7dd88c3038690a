"""`run_operation` itself: what it shows, asks and refuses, whatever the operation is."""

from dataclasses import replace

import pytest
from tests.unit.sessions import FakeSessionFleet

from overweave.core.errors import Refused, UsageError
from overweave.deploy.changes import apply_plan
from overweave.operations.model import Applied, Operation, Proposal
from overweave.operations.run import run_operation
from overweave.remote.steps import LeaveNetwork, RestartEngine, Stage, make_plan


def restart(*containers, host="host1"):
    return make_plan(Stage("engines", (RestartEngine(host, "why", containers),)))


DISCONNECT = make_plan(Stage("networks", (LeaveNetwork("host2", "why", "db", "id", "backend"),)))


class Scripted(Operation):
    """Makes its ``proposals`` in turn. The session admits the confirmed plan, and the ``later`` ones."""

    def __init__(self, *proposals, later=()):
        self.proposals, self.later = list(proposals), later

    def propose(self, session):
        return self.proposals.pop(0) if self.proposals[1:] else self.proposals[0]

    def apply(self, session, proposal, confirm):
        for plan in (proposal.plan, *self.later):
            session.with_fleet(session.fleet).admit(plan)
        return Applied(proposal.plan, None)


class User:
    """Says yes to ``patience`` questions, at a prompt or by --yes, and then no."""

    def __init__(self, patience=9, *, at_prompt=False):
        self.patience, self.at_prompt = patience, at_prompt
        self.shown, self.asked = [], []

    def show_proposal(self, proposal, new):
        self.shown += [proposal.plan] if new else []

    def show_further_steps(self, plan):
        self.shown.append(plan)

    def ask(self, question):
        self.asked.append([*filter(None, [question.statement]), *(d.subject for d in question.disturbances)])
        if len(self.asked) > self.patience:
            raise UsageError("not confirmed")
        return self.at_prompt


@pytest.fixture
def session():
    return FakeSessionFleet().session()


def test_applying_refuses_a_dry_run_before_it_contacts_a_host(session):
    with pytest.raises(Refused, match="a dry run changes nothing"):
        apply_plan(replace(session, is_dry_run=True).with_fleet(session.fleet), restart("web"))


def test_later_plan_is_asked_about_only_for_what_is_new(session):
    user = User()
    later = (restart("web"), restart("web", "api"), restart(host="host2"), DISCONNECT, DISCONNECT)
    run_operation(session, Scripted(Proposal(restart("web"), None, "This is it."), later=later), user)
    assert user.asked == [["This is it.", "web"], ["api"], ["db (backend)"]]


def test_declined_later_plan_is_not_admitted(session):
    with pytest.raises(UsageError):
        run_operation(session, Scripted(Proposal(restart("web"), None), later=[DISCONNECT]), User(1))
    assert (session.admitted, session.before_plans) == ([restart("web")], [])


def test_plan_that_has_changed_during_the_prompt_is_shown_and_confirmed_anew(session):
    user = User(at_prompt=True)
    plans = (restart("web"), restart("web", "api"))
    run_operation(session, Scripted(*(Proposal(plan, None) for plan in plans)), user)
    assert user.shown == [*plans]
    assert user.asked == [["web"], ["api"]]
    assert session.admitted == [plans[1]]


def test_statement_is_confirmed_again_if_it_has_come_to_cover_a_further_loss(session):
    user = User(at_prompt=True)
    plans = (restart(), make_plan(*restart().stages, *DISCONNECT.stages))
    run_operation(session, Scripted(*(Proposal(plan, None, "It goes.") for plan in plans)), user)
    assert user.asked == [["It goes."], ["It goes.", "db (backend)"]]


def test_unchanged_plan_is_shown_and_asked_about_once(session):
    user = User(at_prompt=True)
    run_operation(session, Scripted(Proposal(DISCONNECT, None, "It goes.")), user)
    assert (len(user.shown), len(user.asked)) == (1, 1)


def test_disturbance_that_the_command_asks_for_needs_no_question(session):
    run_operation(session, Scripted(Proposal(restart("web"), None, is_requested=True)), User(0))
    assert session.admitted == [restart("web")]


@pytest.mark.parametrize("is_dry_run", [False, True])
def test_refusal_ends_the_run_and_only_a_dry_run_shows_its_plan(session, is_dry_run):
    user = User()
    operation = Scripted(Proposal(restart("web"), None, refusal=Refused("no")))
    with pytest.raises(Refused):
        run_operation(replace(session, is_dry_run=is_dry_run), operation, user)
    assert (bool(user.shown), user.asked, session.admitted) == (is_dry_run, [], [])
