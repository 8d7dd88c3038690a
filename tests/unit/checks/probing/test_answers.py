"""A host's answer gets the type of its request, or is refused."""

import contextlib
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.check.requests import CheckRequests, FirstSurvey
from overweave.agent.fleet_socket.socket_state import SocketRequestHandler, SocketState
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.records import Call, Endpoint, Route
from overweave.agent.monitor.state import MonitorState
from overweave.agent.monitor.watch import WatchRequestHandler
from overweave.agent.probe.trace_translations import TranslationRequestHandler
from overweave.checks.probing.answers import decode_answer

LISTING = Listing((Endpoint("id", address="10.0.0.2", ports=(80,)),))
ANSWERS = [
    (CheckRequests.start, FirstSurvey(LISTING, (("job", "it is paused"),), [Call(port=80)], ("10.0.0.2",))),
    (CheckRequests.capture, None),
    (CheckRequests.look_up_route, [Route("eth0")]),
    (CheckRequests.read_namespaces, {"": {"links": []}}),
    (WatchRequestHandler.monitor, (1.5, True, None)),
    (WatchRequestHandler.journal, ([(1.5, 3, "failed")], "")),
    (WatchRequestHandler.measure, (1.5, MonitorState("host1"), False, 2.0)),
    (SocketRequestHandler.read_state, SocketState({"id": ("web", {"net": 7}, False)}, {"id": True}, None)),
    (TranslationRequestHandler.read, {"shop": {"10.0.0.2": {"address": "10.0.0.3", "expires": False}}}),
]
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=3),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=3), inner, max_size=2),
)


@pytest.mark.parametrize(("sent", "answer"), ANSWERS, ids=[sent.__name__ for sent, _ in ANSWERS])
def test_answer_arrives_with_its_tuples_and_records(sent, answer):
    assert repr(decode_answer(sent, json.loads(json.dumps(answer)))) == repr(answer)


@pytest.mark.parametrize(
    ("sent", "value"),
    [
        (CheckRequests.missed, "80"),
        (CheckRequests.missed, ["80"]),
        (CheckRequests.capture, 0),
        (CheckRequests.look_up_route, [Route(gateway_address="example.com")._asdict()]),
        (CheckRequests.look_up_route, [list(Route(gateway_address="example.com"))]),
        (WatchRequestHandler.monitor, [1.5, True]),
        (WatchRequestHandler.monitor, [1.5, True, 7]),
        (WatchRequestHandler.monitor, [10**400, True, None]),
        (TranslationRequestHandler.read, {"shop": {"10.0.0.2": {"address": "10.0.0.3"}}}),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_answer_of_another_type_is_refused(sent, value):
    with pytest.raises(ValueError, match=f"its answer to `{sent.__name__}` makes no sense"):
        decode_answer(sent, value)


@given(JSON)
def test_arbitrary_answer_raises_only_value_error(value):
    for sent, _ in ANSWERS:
        with contextlib.suppress(ValueError):
            decode_answer(sent, value)
