"""Tests the events about containers that have left, as bytes and over a stream."""

from __future__ import annotations

import msgpack
import pytest
from tests.unit.agent.test_memberlist import CAPTURED, compressed, pack, push_pull

from overweave.core.errors import GossipError
from overweave.remote.gossip.exchange import ON_DEMAND, Left, announce_left

from .test_exchange import Scripted

LEFT = Left("10.0.0.14", "a" * 64, "e" * 64, "10.211.0.9", "255.255.0.0", "02:42:0a:d3:00:09")


def with_state(state):
    header = {"Nodes": 0, "UserStateLen": len(state), "Join": False}
    return push_pull(header=header) + state


STATE = b"\x04" + pack({"LTime": 3, "EventLTime": 41, "QueryLTime": 1})


def read(data):
    """An event as memberlist and serf read it."""
    assert data[0] == 8
    unpacker = msgpack.Unpacker(raw=False)
    unpacker.feed(data[1:])
    header = unpacker.unpack()
    inner = data[1 + unpacker.tell() :]
    assert header == {"UserMsgLen": len(inner)}
    assert inner[0] == 3
    return msgpack.unpackb(inner[1:], raw=False)


@pytest.mark.parametrize(
    ("answer", "time"), [(with_state(STATE), 41), (compressed(with_state(STATE)), 41), (CAPTURED, 4)]
)
def test_an_event_has_the_engines_time_and_a_vtep_that_none_takes_for_its_own(answer, time):
    streams = [Scripted(answer[:-1], answer[-1:]), Scripted(b""), Scripted(b"")]
    announce_left(iter(streams).__next__, [LEFT])
    assert read(streams[1].sent) == {
        "LTime": time,
        "Name": f"jl ::ffff:10.0.0.14 {'a' * 64} {'e' * 64}",
        "Payload": "leave 10.211.0.9 255.255.0.0 02:42:0a:d3:00:09",
        "CC": False,
    }


@pytest.mark.parametrize(
    ("state", "why"),
    [
        (b"", "has no clock of events"),
        (b"\x04\x01", "is not made of maps"),
        (b"\x04\xc1", "is not msgpack"),
        (b"\x04" + pack({}), "has no clock of events"),
        (b"\x04" + pack({"EventLTime": -1}), "has no clock of events"),
    ],
)
def test_a_state_without_a_clock_is_an_error(state, why):
    with pytest.raises(GossipError) as caught:
        announce_left(lambda: Scripted(with_state(state)), [LEFT])
    assert caught.value.message == f"the gossip answer {why}"


def test_an_engine_is_told_of_the_endpoint_and_of_what_others_asked_for():
    streams = [Scripted(with_state(STATE)), Scripted(b""), Scripted(b"")]
    opened = iter(streams)
    announce_left(lambda: next(opened), [LEFT])
    assert [read(s.sent)["Name"].split()[-1] for s in streams[1:]] == ["e" * 64, ON_DEMAND]
    assert all(s.closed for s in streams)


@pytest.mark.parametrize(
    ("says", "why"),
    [
        ([[b""]], "the gossip answer breaks off: the engine hung up"),
        ([[ConnectionResetError(104, "reset")]], "gossip: [Errno 104] reset"),
        ([[with_state(STATE)], [TimeoutError("timed out")]], "no gossip answer within 5 s"),
    ],
)
def test_an_engine_that_does_not_answer_is_an_error(says, why):
    opened = iter([Scripted(*chunks) for chunks in says])
    with pytest.raises(GossipError) as caught:
        announce_left(lambda: next(opened), [LEFT])
    assert caught.value.message == why
