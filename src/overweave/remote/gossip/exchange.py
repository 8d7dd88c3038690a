"""Exchanges members with an engine in one push/pull, over a stream to its gossip port."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from ipaddress import IPv4Address

from overweave.agent.memberlist import PORT as PORT
from overweave.agent.memberlist import SECONDS, Member, push_pull
from overweave.core.errors import ConnectionProblem, GossipError, NoWayToPorts
from overweave.core.protocols import Reader, Stream

from .islands import View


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
