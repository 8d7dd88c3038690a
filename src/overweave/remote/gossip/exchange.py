"""Exchanges members with an engine in one push/pull, over a stream to its gossip port."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable
from ipaddress import IPv4Address
from typing import TypeVar

from overweave.core.errors import ConnectionProblem, GossipError, NoWayToPorts
from overweave.core.protocols import Reader, Stream

from .islands import View
from .messages import Member, decode, encode

T = TypeVar("T")

PORT = 7946
SECONDS = 5.0
LIMIT = 2 << 20
"""The most bytes of an answer. 25 engines need 6 KB."""


def exchange(stream: Stream, tell: Iterable[Member] = ()) -> tuple[Member, ...]:
    """Tell an engine of members, and get those that it knows. Without ``tell`` nothing changes.

    Closes the stream. Raises `GossipError` if the engine gives no answer, or one that makes no sense.
    """
    with contextlib.closing(stream):
        try:
            return converse(stream, tell, decode)
        except (OSError, EOFError) as e:
            raise GossipError(
                f"no gossip answer within {SECONDS:g} s" if isinstance(e, TimeoutError) else f"gossip: {e}"
            ) from e


def converse(stream: Stream, tell: Iterable[Member], read: Callable[[bytes], T | None]) -> T:
    """Tell an engine of members, and ``read`` its answer. ``read`` returns None if it needs more bytes.

    Raises `GossipError` if the answer has no end or breaks off, and the errors of the stream.
    """
    data = b""
    deadline = time.monotonic() + SECONDS
    stream.settimeout(SECONDS)
    stream.sendall(encode(tell))
    while (answer := read(data)) is None:
        chunk = stream.recv(1 << 16)
        if not chunk:
            raise GossipError("the engine hung up in the middle of its gossip answer")
        if len(data) > LIMIT or time.monotonic() > deadline:
            raise GossipError("the gossip answer has no end")
        data += chunk
    return answer


def view(reader: Reader, address: str) -> View | None:
    """The engines that a host's engine sees; None if its gossip does not answer (yet). Raises `NoWayToPorts`
    if nobody can ask it."""
    try:
        members = exchange(reader.stream(address, PORT))
    except NoWayToPorts:
        raise
    except (ConnectionProblem, GossipError):
        return None
    return View(IPv4Address(address), members)
