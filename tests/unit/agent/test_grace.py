"""When a failure counts."""

import pytest

from overweave.agent.grace import GRACE_SECONDS, Grace
from overweave.agent.records import ACCEPTED, FAILED, PASSED, REACH, SUSPECT, Accept, Result

GOOD = Result(REACH, source_host="host1", source="web", source_id="a", target="db", target_id="b")
BAD = GOOD._replace(problem="no answer from 10.0.0.2:80", port=80)
DEAF = GOOD._replace(problem="no answer from 10.0.0.2:9", port=9)
YOUNG, OLD = True, False


@pytest.mark.parametrize(
    "rounds",
    [
        pytest.param([(BAD, OLD, SUSPECT), (BAD, OLD, FAILED), (GOOD, OLD, PASSED)], id="it lasts"),
        pytest.param(
            [(BAD, OLD, SUSPECT), (GOOD, OLD, PASSED), (BAD, OLD, SUSPECT)], id="twice for a moment"
        ),
        pytest.param(
            [(BAD, OLD, SUSPECT), (DEAF, OLD, SUSPECT), (DEAF, OLD, FAILED)],
            id="it closes its port, and may be stopping",
        ),
        pytest.param([(BAD, YOUNG, SUSPECT), (BAD, YOUNG, SUSPECT)], id="it starts slowly"),
        pytest.param(
            [(BAD, YOUNG, SUSPECT), (BAD, OLD, SUSPECT), (BAD, OLD, FAILED)],
            id="it starts, and may be stopping",
        ),
        pytest.param(
            [(BAD, OLD, SUSPECT), (BAD._replace(target_id="c"), OLD, SUSPECT)], id="it was replaced"
        ),
    ],
)
def test_a_failure_counts_when_it_lasts_between_containers_that_are_not_young(rounds):
    grace = Grace()
    for number, (result, young, state) in enumerate(rounds):
        assert grace.judge([(result, young)], (), number * GRACE_SECONDS) == [result._replace(state=state)]


def test_a_round_within_the_grace_neither_confirms_a_failure_nor_delays_it():
    grace = Grace()
    states = [grace.judge([(BAD, OLD)], (), now)[0].state for now in (0, GRACE_SECONDS - 1, GRACE_SECONDS)]
    assert states == [SUSPECT, SUSPECT, FAILED]


def test_an_accepted_failure_never_counts():
    grace, accepts = Grace(), [Accept("peers", containers=("d*",))]
    assert {grace.judge([(BAD, OLD)], accepts, now)[0].state for now in (0, 100)} == {ACCEPTED}
