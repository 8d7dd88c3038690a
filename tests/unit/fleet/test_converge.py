"""The loop that confirms a plan, carries it out, and plans again."""

from __future__ import annotations

import pytest

from overweave.backends.cluster_store.steps.store_keys import PutKeys
from overweave.core.errors import UsageError
from overweave.fleet.converge import MAX_ROUNDS, NotConverged, converge
from overweave.remote.steps import Plan, Stage

PLAN_A, PLAN_B = (Plan((Stage("networks", (PutKeys("h", "w", f"write network {n}", ()),)),)) for n in "ab")


def run_converge(*plans, answers=()):
    """Run `converge` and return its result and the recorded events.

    The planner returns ``plans`` in turn. ``answers`` says for each confirmation whether a person had to
    answer.
    """
    plans, answers, events = iter(plans), iter(answers), []

    def confirm(plan):
        events.append(("shown", plan))
        return next(answers, False)

    done = converge(next(plans), lambda plan: events.append(("did", plan)), plans.__next__, confirm=confirm)
    return done, events


def test_empty_plan_needs_no_confirmation():
    assert run_converge(Plan()) == (Plan(), [])


def test_each_successive_plan_is_shown_before_it_is_applied_and_included_in_result():
    done, events = run_converge(PLAN_A, PLAN_B, Plan())
    assert done == Plan(PLAN_A.stages + PLAN_B.stages)
    assert events == [("shown", PLAN_A), ("did", PLAN_A), ("shown", PLAN_B), ("did", PLAN_B)]


def test_plan_is_recomputed_after_confirmation_and_confirmed_again_if_it_changed():
    assert run_converge(PLAN_A, PLAN_A, Plan(), answers=[True]) == (
        PLAN_A,
        [("shown", PLAN_A), ("did", PLAN_A)],
    )
    events = [("shown", PLAN_A), ("shown", PLAN_B), ("did", PLAN_B)]
    assert run_converge(PLAN_A, PLAN_B, PLAN_B, Plan(), answers=[True, True]) == (PLAN_B, events)
    assert run_converge(PLAN_A, Plan(), answers=[True]) == (Plan(), [("shown", PLAN_A)])


def test_declined_plan_is_not_applied():
    def no(plan):
        raise UsageError("not confirmed: nothing was changed")

    with pytest.raises(UsageError):
        converge(PLAN_A, lambda plan: pytest.fail("it was done"), lambda: PLAN_A, confirm=no)


def test_error_lists_pending_steps_when_plan_is_still_not_empty_after_maximum_attempts():
    with pytest.raises(NotConverged) as caught:
        run_converge(*[PLAN_A] * (MAX_ROUNDS + 1))
    assert caught.value.message == (
        "after the changes the hosts still differ from what is wanted:\n    h: write network a (w)"
    )
