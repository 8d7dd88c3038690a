"""Exchanges members and events with an engine, over a stream to its gossip port."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.agent.memberlist import PORT as PORT
from overweave.agent.memberlist import SECONDS, Member, push_pull
from overweave.agent.serf import Endpoint, event, event_time
from overweave.core.errors import ConnectionProblem, GossipError, NoWayToPorts
from overweave.core.protocols import Reader, Stream

from .islands import View

Left = Endpoint
ON_DEMAND = "dummy"
"""The endpoint id that an engine stores if it asked for the endpoint itself, at the first packet to it."""


@contextmanager
def gossiping(stream: Stream) -> Iterator[Stream]:
    """Closes the stream. Raises `GossipError` if the engine gives no answer, or one that makes no sense."""
    with closing(stream):
        try:
            yield stream
        except TimeoutError as e:
            raise GossipError(f"no gossip answer within {SECONDS:g} s") from e
        except (OSError, EOFError) as e:
            raise GossipError(f"gossip: {e}") from e
        except ValueError as e:
            raise GossipError(f"the gossip answer {e}") from e


def exchange(stream: Stream, push: Iterable[Member] = ()) -> tuple[Member, ...]:
    with gossiping(stream):
        return push_pull(stream, push).members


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


def announce_left(connect: Callable[[], Stream], gone: Iterable[Left]) -> None:
    """Send one engine the serf event that containers have left. It passes that on to all others.

    An engine whose host died sends none, so the others still list its containers. When another container gets
    one of these addresses behind the same VTEP, they believe that its FDB entry exists, and write none
    (measured on 20.10.5: `Neighbor entry already present`).

    Raises `GossipError` if the engine does not answer, and the errors of ``connect``.
    """
    with gossiping(connect()) as stream:
        time = event_time(push_pull(stream))
    for left in gone:
        for endpoint in (left.endpoint, ON_DEMAND):
            # An engine skips events whose VTEP is spelled like its own, and may have entries that lead there.
            entry = replace(left, vtep=f"::ffff:{left.vtep}", endpoint=endpoint)
            with gossiping(connect()) as stream:
                stream.settimeout(SECONDS)
                stream.sendall(event("leave", entry, time, tcp=True))
                # The engine closes when it has read all of it.
                stream.recv(1)
