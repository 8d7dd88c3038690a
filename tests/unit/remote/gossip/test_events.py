"""Tests the events about containers that have left, as bytes and over a stream."""

from __future__ import annotations

import msgpack
import pytest
from tests.unit.agent.gossip.test_memberlist import CAPTURED, build_push_pull, pack, wrap_compressed

from overweave.agent.gossip.serf import SerfEndpoint
from overweave.core.errors import GossipError
from overweave.remote.gossip.exchange import ON_DEMAND_ENDPOINT_ID, announce_departed_endpoints

from .test_exchange import ScriptedStream

DEPARTED_ENDPOINT = SerfEndpoint(
    "10.0.0.14", "a" * 64, "e" * 64, "10.211.0.9", "255.255.0.0", "02:42:0a:d3:00:09"
)


def make_push_pull_reply(state):
    header = {"Nodes": 0, "UserStateLen": len(state), "Join": False}
    return build_push_pull(header=header) + state


SERF_STATE = b"\x04" + pack({"LTime": 3, "EventLTime": 41, "QueryLTime": 1})


def decode_event(data):
    """Decode a user event as memberlist and serf do."""
    assert data[0] == 8
    unpacker = msgpack.Unpacker(raw=False)
    unpacker.feed(data[1:])
    header = unpacker.unpack()
    inner = data[1 + unpacker.tell() :]
    assert header == {"UserMsgLen": len(inner)}
    assert inner[0] == 3
    return msgpack.unpackb(inner[1:], raw=False)


@pytest.mark.parametrize(
    ("answer", "time"),
    [
        (make_push_pull_reply(SERF_STATE), 41),
        (wrap_compressed(make_push_pull_reply(SERF_STATE)), 41),
        (CAPTURED, 4),
    ],
)
def test_serf_leave_event_carries_dockers_lamport_time_and_ipv4_mapped_host_address(answer, time):
    """No engine takes the IPv4-mapped form of the VTEP for its own address."""
    streams = [ScriptedStream(answer[:-1], answer[-1:]), ScriptedStream(b""), ScriptedStream(b"")]
    announce_departed_endpoints(iter(streams).__next__, [DEPARTED_ENDPOINT])
    assert decode_event(streams[1].sent) == {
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
def test_serf_reply_without_valid_lamport_time_raises_gossip_error(state, why):
    with pytest.raises(GossipError) as caught:
        announce_departed_endpoints(lambda: ScriptedStream(make_push_pull_reply(state)), [DEPARTED_ENDPOINT])
    assert caught.value.message == f"the gossip answer {why}"


def test_leave_event_is_sent_for_both_real_endpoint_id_and_dockers_placeholder_id():
    streams = [ScriptedStream(make_push_pull_reply(SERF_STATE)), ScriptedStream(b""), ScriptedStream(b"")]
    opened = iter(streams)
    announce_departed_endpoints(lambda: next(opened), [DEPARTED_ENDPOINT])
    assert [decode_event(s.sent)["Name"].split()[-1] for s in streams[1:]] == [
        "e" * 64,
        ON_DEMAND_ENDPOINT_ID,
    ]
    assert all(s.closed for s in streams)


@pytest.mark.parametrize(
    ("says", "why"),
    [
        ([[b""]], "the gossip answer breaks off: the engine hung up"),
        ([[ConnectionResetError(104, "reset")]], "gossip: [Errno 104] reset"),
        ([[make_push_pull_reply(SERF_STATE)], [TimeoutError("timed out")]], "no gossip answer within 5 s"),
    ],
)
def test_leave_announcement_raises_on_hangup_reset_or_timeout(says, why):
    opened = iter([ScriptedStream(*chunks) for chunks in says])
    with pytest.raises(GossipError) as caught:
        announce_departed_endpoints(lambda: next(opened), [DEPARTED_ENDPOINT])
    assert caught.value.message == why
