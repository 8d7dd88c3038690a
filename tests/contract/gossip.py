"""Fake engine gossip: memberlist's merge rules, and its push/pull over a stream."""

from __future__ import annotations

import threading
from dataclasses import replace

import msgpack
from tests.unit.agent.gossip.lzw_encoder import compress

from overweave.agent.gossip.memberlist import ALIVE, GossipMember, decode_push_pull, encode_push_pull


class Memberlist:
    """One engine's member list, merged as memberlist does (state.go: mergeState, aliveNode, deadNode).

    An update counts if the member is unknown or the incarnation is higher; a death also counts with the same
    incarnation. The engine refutes its own death, or a higher incarnation of itself, with a still higher one.
    """

    def __init__(self, name, address, *, incarnation=1):
        self.name, self.address = name, address
        self.known = {
            name: GossipMember(
                name, address, 7946, incarnation, ALIVE, b"\xff\x80", bytes((1, 5, 2, 2, 5, 4))
            )
        }
        self.lock = threading.Lock()

    def members(self):
        return tuple(self.known.values())

    def seen(self):
        return [m.name for m in self.known.values() if m.alive and m.name != self.name]

    def merge(self, members):
        with self.lock:
            for reported in members:
                self._believe(reported)

    def _believe(self, reported):
        current = self.known.get(reported.name)
        if reported.name == self.name:
            if reported.incarnation > current.incarnation or (
                not reported.alive and reported.incarnation == current.incarnation
            ):
                self.known[self.name] = replace(current, incarnation=reported.incarnation + 1)
        elif current is None:
            if reported.alive:
                self.known[reported.name] = reported
        elif reported.alive:
            if reported.incarnation > current.incarnation:
                self.known[reported.name] = reported
        elif reported.incarnation >= current.incarnation:
            self.known[reported.name] = replace(
                current, state=reported.state, incarnation=reported.incarnation
            )


class GossipStream:
    """A connection to an engine's gossip port; the answer comes in small pieces, compressed."""

    def __init__(self, engine, *, piece=100):
        self._engine, self._piece = engine, piece
        self._asked, self._answer, self.closed = b"", None, False

    def settimeout(self, seconds):
        assert seconds

    def sendall(self, data):
        assert not self.closed
        self._asked += data

    def recv(self, size):
        assert not self.closed
        if self._answer is None:
            received = decode_push_pull(self._asked).members
            inner = encode_push_pull(self._engine.members()) + b"\xfe user state"
            self._answer = b"\x09" + msgpack.packb({"Algo": 0, "Buf": compress(inner)}, use_bin_type=False)
            self._engine.merge(received)
        piece, self._answer = self._answer[: min(size, self._piece)], self._answer[min(size, self._piece) :]
        return piece

    def close(self):
        self.closed = True
