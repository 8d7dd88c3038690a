"""Requests to a swarm are repeated during an election, and only then."""

import pytest
from tests.contract.fakes import FakeClock, FakeStore

from overweave.core.errors import EngineError
from overweave.core.parallel import CancelFlag
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.election import ELECTION_SECONDS

LOST = "rpc error: code = Unknown desc = raft: failed to process the request: node lost leader status"
EXISTS = "network with name overweave already exists"


@pytest.fixture
def context():
    return StepContext({}, FakeStore(), FakeClock(), CancelFlag(), lambda host, text: None)


def fail_with(*messages):
    """Return a request that fails with each message in turn, and then succeeds."""
    remaining = list(messages)

    def request():
        if remaining:
            raise EngineError(remaining.pop(0), status=500)
        return "result"

    return request


def test_request_is_repeated_until_there_is_a_leader(context):
    assert context.outlast_election(fail_with(LOST, LOST)) == "result"


def test_existing_object_counts_as_success_only_after_an_interrupted_request(context):
    assert context.outlast_election(fail_with(LOST, EXISTS), done="already exists") is None
    with pytest.raises(EngineError, match=EXISTS):
        context.outlast_election(fail_with(EXISTS), done="already exists")


def test_retry_waits_only_once_for_a_leader_that_never_comes(context):
    with pytest.raises(EngineError, match=LOST):
        context.retry(fail_with(*[LOST] * 1000))
    assert ELECTION_SECONDS <= sum(context.clock.pauses) <= ELECTION_SECONDS + 1
