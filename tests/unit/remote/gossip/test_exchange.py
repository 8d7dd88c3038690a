"""Tests a push/pull over a stream that answers, breaks off, or stays silent."""

from __future__ import annotations

from ipaddress import IPv4Address

import pytest
from tests.contract.gossip import GossipStream, Memberlist

from overweave.agent.gossip.memberlist import MAX_ANSWER_BYTES, PUSH_PULL_SECONDS, encode_push_pull
from overweave.core.errors import GossipError
from overweave.remote.gossip.exchange import exchange_members


class ScriptedStream:
    """A stream that returns the given chunks in order, and raises those that are exceptions."""

    def __init__(self, *says):
        self.says, self.sent, self.timeout, self.closed = list(says), b"", None, False

    def settimeout(self, seconds):
        self.timeout = seconds

    def sendall(self, data):
        self.sent += data

    def recv(self, size):
        piece = self.says.pop(0)
        if isinstance(piece, Exception):
            raise piece
        return piece

    def close(self):
        self.closed = True


def test_gossip_push_pull_receives_and_sends_member_lists_and_closes_connection():
    a, b = (Memberlist(n, IPv4Address(f"10.0.0.{i}")) for i, n in enumerate("ab", 1))
    stream = GossipStream(a, piece=7)
    assert exchange_members(stream) == a.members()
    assert stream.closed
    exchange_members(GossipStream(a), b.members())
    assert a.seen() == ["b"]


def test_reading_gossip_member_list_sends_no_members_to_docker():
    stream = ScriptedStream(encode_push_pull(()))
    assert exchange_members(stream) == ()
    assert (stream.sent, stream.timeout, stream.closed) == (encode_push_pull(()), PUSH_PULL_SECONDS, True)


@pytest.mark.parametrize(
    ("says", "message"),
    [
        ([b""], "the gossip answer breaks off: the engine hung up"),
        ([encode_push_pull(())[:5], b""], "the gossip answer breaks off: the engine hung up"),
        ([TimeoutError("timed out")], "no gossip answer within 5 s"),
        (
            [ConnectionResetError(104, "Connection reset by peer")],
            "gossip: [Errno 104] Connection reset by peer",
        ),
        ([EOFError("gone")], "gossip: gone"),
        ([b"SSH-2.0"], "the gossip answer has the unknown kind 83"),
    ],
)
def test_missing_or_invalid_reply_raises_and_closes_stream(says, message):
    stream = ScriptedStream(*says)
    with pytest.raises(GossipError) as caught:
        exchange_members(stream)
    assert caught.value.message == message
    assert stream.closed


def test_exchange_stops_reading_oversized_reply():
    header = encode_push_pull(())[:1] + b"\x81\xa5Nodes\xdb\x7f\xff\xff\xff"
    stream = ScriptedStream(header, *[bytes(MAX_ANSWER_BYTES // 4)] * 6, b"")
    with pytest.raises(GossipError):
        exchange_members(stream)
    assert stream.says, "it stopped reading before the end"


class EndlessStream(ScriptedStream):
    """A stream that returns the same chunk for ever."""

    def __init__(self, piece):
        super().__init__()
        self._piece, self.received = piece, 0

    def recv(self, size):
        self.received += len(self._piece)
        return self._piece


@pytest.mark.parametrize("first", [b"\x06", b"\x09\x82\xa4Algo\x00\xa3Buf\xdb\x7f\xff\xff\xff"])
def test_exchange_aborts_endless_reply_and_closes_stream(first):
    stream = EndlessStream(first + b"\xdb\x7f\xff\xff\xff" + b"x" * (1 << 16))
    with pytest.raises(GossipError):
        exchange_members(stream)
    assert stream.received < 2 * MAX_ANSWER_BYTES
    assert stream.closed
