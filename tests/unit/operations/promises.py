"""What every operation promises, checked on any simulated hosts."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto

import pytest

from overweave.core.errors import Interrupted, UsageError
from overweave.operations.run import run_operation
from overweave.projects.steps.addresses import TranslateAddresses


class Reach(Enum):
    """How far an operation gets on hosts between which no proof is green."""

    END = auto()
    FIRST_PROOF = auto()
    """It applies the steps before that, if there are any."""
    FIRST_PLAN = auto()
    """The test interrupts it there, because the hosts can't carry that plan out."""


@dataclass(frozen=True, kw_only=True)
class Expected:
    """``questions`` says how often an operation asks. It ``translates`` if addresses may change."""

    questions: int = 1
    translates: bool = True
    reach: Reach = Reach.END


@dataclass
class User:
    """A `Dialogue` that remembers what it has seen, and gives one answer to all questions."""

    agrees: bool = True
    proposals: list = field(default_factory=list)
    questions: list = field(default_factory=list)

    def show_proposal(self, proposal, new):
        self.proposals.append(proposal)

    def show_further_steps(self, plan):
        """They follow the first plan."""

    def ask(self, question):
        self.questions.append(question)
        if not self.agrees:
            raise UsageError("not confirmed")
        return True


def list_steps(*plans):
    return [f"{step.host}: {step} ({step.why})" for plan in plans for step in plan.steps]


def check_promises(make_operation, open_session, read_state, expected, project):
    """Run an operation as a dry run, with a no, and with a yes. ``make_operation`` gets each session, and
    ``read_state`` returns all that a run could change on the hosts."""
    before = read_state()

    session = open_session(is_dry_run=True)
    reader = User()
    assert run_operation(session, make_operation(session), reader) is None
    assert (session.admitted, read_state(), reader.questions) == ([], before, [])
    (preview,) = (list_steps(proposal.plan) for proposal in reader.proposals)
    assert preview, "these hosts give it no work"

    if expected.questions:
        session = open_session()
        with pytest.raises(UsageError, match="not confirmed"):
            run_operation(session, make_operation(session), User(agrees=False))
        assert (session.admitted, read_state()) == ([], before)

    session = open_session()
    user = User()
    if expected.reach is Reach.FIRST_PLAN:
        plans = [interrupt_at_first_plan(session, make_operation(session), user)]
    else:
        run_operation(session, make_operation(session), user)
        plans = [*session.admitted]
    assert len(user.questions) == expected.questions

    if expected.translates and expected.reach is not Reach.FIRST_PLAN:
        translations = [(type(step), step.project.name) for step in plans.pop().steps]
        assert translations == [(TranslateAddresses, project)]
    applied = list_steps(*plans)
    if expected.reach is Reach.END:
        assert applied[: len(preview)] == preview
    else:
        assert applied == preview[: len(applied)]


def interrupt_at_first_plan(session, operation, user):
    """Return the first plan that an operation would apply."""
    plans = []

    def interrupt(plan):
        plans.append(plan)
        raise Interrupted("interrupted")

    # A repair reports the interruption in its result.
    with session.preceding_each_plan(interrupt), suppress(Interrupted):
        run_operation(session, operation, user)
    assert plans[0]
    return plans[0]
