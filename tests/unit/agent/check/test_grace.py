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
def test_probe_failure_is_confirmed_only_if_it_repeats_and_no_container_just_started(rounds):
    grace = GracePeriodTracker()
    for number, (result, young, state) in enumerate(rounds):
        assert grace.assign_states([(result, young)], (), number * GRACE_SECONDS) == [
            result._replace(state=state)
        ]


def test_repeated_failure_within_grace_period_stays_unconfirmed_and_keeps_its_deadline():
    grace = GracePeriodTracker()
    states = [
        grace.assign_states([(FAILURE_AT_80, OLD)], (), now)[0].state
        for now in (0, GRACE_SECONDS - 1, GRACE_SECONDS)
    ]
    assert states == [SUSPECT, SUSPECT, FAILED]


def test_failure_matching_an_accept_rule_never_becomes_confirmed_failure():
    grace, accepts = GracePeriodTracker(), [Accept("peers", containers=("d*",))]
    assert {grace.assign_states([(FAILURE_AT_80, OLD)], accepts, now)[0].state for now in (0, 100)} == {
        ACCEPTED
    }
