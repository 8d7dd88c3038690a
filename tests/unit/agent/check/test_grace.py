"""The grace period after which a suspected probe failure is confirmed."""

import pytest

from overweave.agent.check.grace import GRACE_SECONDS, GracePeriodTracker
from overweave.agent.model.records import ACCEPTED, FAILED, PASSED, REACH, SUSPECT, Accept, Result

PASSING_RESULT = Result(REACH, source_host="host1", source="web", source_id="a", target="db", target_id="b")
FAILURE_AT_80 = PASSING_RESULT._replace(problem="no answer from 10.0.0.2:80", port=80)
FAILURE_AT_9 = PASSING_RESULT._replace(problem="no answer from 10.0.0.2:9", port=9)
YOUNG, OLD = True, False


@pytest.mark.parametrize(
    "rounds",
    [
        pytest.param(
            [(FAILURE_AT_80, OLD, SUSPECT), (FAILURE_AT_80, OLD, FAILED), (PASSING_RESULT, OLD, PASSED)],
            id="it lasts",
        ),
        pytest.param(
            [(FAILURE_AT_80, OLD, SUSPECT), (PASSING_RESULT, OLD, PASSED), (FAILURE_AT_80, OLD, SUSPECT)],
            id="twice for a moment",
        ),
        pytest.param(
            [(FAILURE_AT_80, OLD, SUSPECT), (FAILURE_AT_9, OLD, SUSPECT), (FAILURE_AT_9, OLD, FAILED)],
            id="it closes its port, and may be stopping",
        ),
        pytest.param(
            [(FAILURE_AT_80, YOUNG, SUSPECT), (FAILURE_AT_80, YOUNG, SUSPECT)], id="it starts slowly"
        ),
        pytest.param(
            [(FAILURE_AT_80, YOUNG, SUSPECT), (FAILURE_AT_80, OLD, SUSPECT), (FAILURE_AT_80, OLD, FAILED)],
            id="it starts, and may be stopping",
        ),
        pytest.param(
            [(FAILURE_AT_80, OLD, SUSPECT), (FAILURE_AT_80._replace(target_id="c"), OLD, SUSPECT)],
            id="it was replaced",
        ),
    ],
)
def test_failure_is_confirmed_only_if_persistent_between_older_containers(rounds):
    grace = GracePeriodTracker()
    for number, (result, young, state) in enumerate(rounds):
        assert grace.assign_states([(result, young)], (), number * GRACE_SECONDS) == [
            result._replace(state=state)
        ]


def test_round_within_grace_period_neither_confirms_nor_delays_failure():
    grace = GracePeriodTracker()
    states = [
        grace.assign_states([(FAILURE_AT_80, OLD)], (), now)[0].state
        for now in (0, GRACE_SECONDS - 1, GRACE_SECONDS)
    ]
    assert states == [SUSPECT, SUSPECT, FAILED]


def test_accepted_failure_stays_accepted_after_grace_period():
    grace, accepts = GracePeriodTracker(), [Accept("peers", containers=("d*",))]
    assert {grace.assign_states([(FAILURE_AT_80, OLD)], accepts, now)[0].state for now in (0, 100)} == {
        ACCEPTED
    }
