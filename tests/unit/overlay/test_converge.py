"""The loop that confirms a plan, carries it out, and plans again."""

from __future__ import annotations

import pytest

from overweave.core.errors import UsageError
from overweave.overlay.converge import ROUNDS, NotConverged, converge
from overweave.remote.steps import Plan, PutKeys, Stage

ONE, TWO = (Plan((Stage("networks", (PutKeys("h", "w", f"write network {n}", ()),)),)) for n in "ab")


def run(*plans, answers=()):
    """The result, and what happened. ``plans`` are made one after the other; ``answers`` say whether a person
    had to answer each question."""
    plans, answers, events = iter(plans), iter(answers), []

    def confirm(plan):
        events.append(("shown", plan))
        return next(answers, False)

    done = converge(next(plans), lambda plan: events.append(("did", plan)), plans.__next__, confirm=confirm)
    return done, events


def test_nothing_is_asked_where_nothing_is_missing():
    assert run(Plan()) == (Plan(), [])


def test_each_plan_is_shown_and_the_result_has_all_of_them():
    done, events = run(ONE, TWO, Plan())
    assert done == Plan(ONE.stages + TWO.stages)
    assert events == [("shown", ONE), ("did", ONE), ("shown", TWO), ("did", TWO)]


def test_after_an_answer_it_plans_again_and_does_only_what_was_shown():
    assert run(ONE, ONE, Plan(), answers=[True]) == (ONE, [("shown", ONE), ("did", ONE)])
    events = [("shown", ONE), ("shown", TWO), ("did", TWO)]
    assert run(ONE, TWO, TWO, Plan(), answers=[True, True]) == (TWO, events)
    assert run(ONE, Plan(), answers=[True]) == (Plan(), [("shown", ONE)])


def test_a_no_changes_nothing():
    def no(plan):
        raise UsageError("not confirmed: nothing was changed")

    with pytest.raises(UsageError):
        converge(ONE, lambda plan: pytest.fail("it was done"), lambda: ONE, confirm=no)


def test_it_ends_with_what_is_still_missing():
    with pytest.raises(NotConverged) as caught:
        run(*[ONE] * (ROUNDS + 1))
    assert caught.value.message == (
        "after the changes the hosts still differ from what is wanted:\n    h: write network a (w)"
    )
