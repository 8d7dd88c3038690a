"""Tells engines that a container has left, with the serf event that its own engine would send.

An engine whose host died sends none, so the others still list its containers. When another container gets one
of these addresses behind the same VTEP, they believe that its rows exist, and write none (measured on
20.10.5: `Neighbor entry already present`).

The serf event travels inside a message of memberlist (memberlist, net.go: readUserMsg; serf, messages.go).
The one of libnetwork is ``jl VTEP NETWORK ENDPOINT`` with ``leave ADDRESS MASK MAC`` (ov_serf.go:
processEvent).
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import msgpack

from overweave.core.errors import GossipError
from overweave.core.protocols import Stream

from .exchange import LIMIT, SECONDS, converse
from .messages import COMPRESSED, MAX_NODES, PUSH_PULL, inflated

USER, USER_EVENT = 8, 3
ASKED_FOR = "dummy"
"""The endpoint id that an engine stores if it asked for the endpoint itself, at the first packet to it."""
LATEST = 1 << 63


@dataclass(frozen=True)
class Left:
    """A container that has left: its host's VTEP, the ids of its network and endpoint, its address, netmask
    and MAC."""

    vtep: str
    network: str
    endpoint: str
    address: str
    mask: str
    mac: str


def message(of: Left, at: int) -> bytes:
    """``at`` is the time on serf's event clock. An engine ignores events that are much older than its own
    clock."""
    event = {
        "LTime": at,
        # An engine skips events whose VTEP is spelled like its own, and may have entries that lead to itself.
        "Name": f"jl ::ffff:{of.vtep} {of.network} {of.endpoint}",
        "Payload": f"leave {of.address} {of.mask} {of.mac}",
        "CC": False,
    }
    inner = bytes((USER_EVENT,)) + _packed(event)
    return bytes((USER,)) + _packed({"UserMsgLen": len(inner)}) + inner


def tell(connect: Callable[[], Stream], gone: Iterable[Left]) -> None:
    """Tell an engine which containers have left. It passes that on to all others.

    Raises `GossipError` if the engine does not answer, and the errors of ``connect``.
    """
    at = _clock_of(connect())
    for left in gone:
        for entry in (left, Left(left.vtep, left.network, ASKED_FOR, left.address, left.mask, left.mac)):
            with contextlib.closing(connect()) as stream:
                try:
                    stream.settimeout(SECONDS)
                    stream.sendall(message(entry, at))
                    # The engine closes when it has read all of it.
                    stream.recv(1)
                except (OSError, EOFError) as e:
                    raise GossipError(f"gossip: {e}") from e


def clock(data: bytes) -> int | None:
    """The time on serf's event clock, from the answer to a push/pull. None if more bytes are needed.

    Raises `GossipError` if the bytes are no such answer.
    """
    if not data:
        return None
    unpacker = msgpack.Unpacker(raw=True, strict_map_key=False, max_buffer_size=2 * LIMIT)
    unpacker.feed(data[1:])
    try:
        header = _map(unpacker)
        if data[0] == COMPRESSED:
            at = clock(inflated(header))
            if at is None:
                raise GossipError("the gossip answer breaks off")
            return at
        count, size = header.get(b"Nodes"), header.get(b"UserStateLen")
        if data[0] != PUSH_PULL or not isinstance(count, int) or not isinstance(size, int):
            raise GossipError("the gossip answer is of another kind")
        if not (0 <= count <= MAX_NODES and 0 < size <= LIMIT):
            raise GossipError("the gossip answer has no state of its user")
        for _ in range(count):
            _map(unpacker)
        state = data[1 + unpacker.tell() :][:size]
        if len(state) < size:
            return None
    except msgpack.OutOfData:
        return None
    except (ValueError, msgpack.UnpackException, TypeError, RecursionError) as e:
        raise GossipError("the gossip answer is not msgpack") from e
    return _of_state(state)


def _of_state(state: bytes) -> int:
    unpacker = msgpack.Unpacker(raw=True, strict_map_key=False)
    unpacker.feed(state[1:])
    try:
        at = _map(unpacker).get(b"EventLTime")
    except (ValueError, msgpack.UnpackException, TypeError, RecursionError) as e:
        raise GossipError("the state in the gossip answer is not msgpack") from e
    if not isinstance(at, int) or not 0 <= at < LATEST:
        raise GossipError("the gossip answer has no clock of events")
    return at


def _map(unpacker: msgpack.Unpacker) -> dict[bytes, object]:
    value = unpacker.unpack()
    if not isinstance(value, dict):
        raise GossipError("the gossip answer is not made of maps")
    return value


def _clock_of(stream: Stream) -> int:
    with contextlib.closing(stream):
        try:
            return converse(stream, (), clock)
        except (OSError, EOFError) as e:
            raise GossipError(f"gossip: {e}") from e


def _packed(value: dict[str, object]) -> bytes:
    packed = msgpack.Packer(use_bin_type=False).pack(value)
    assert isinstance(packed, bytes)
    return packed
