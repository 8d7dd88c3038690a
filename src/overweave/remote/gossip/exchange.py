"""Exchanges members and events with an engine, over a stream to its gossip port."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.agent.gossip.memberlist import PUSH_PULL_SECONDS, GossipMember, push_pull
from overweave.agent.gossip.serf import SerfEndpoint, encode_serf_event, parse_event_clock
from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.core.errors import ConnectionProblem, GossipError, NoWayToPorts
from overweave.core.protocols import Reader, Stream

from .islands import GossipView

ON_DEMAND_ENDPOINT_ID = "dummy"
"""The endpoint id that an engine stores if it asked for the endpoint itself, at the first packet to it."""


@contextmanager
def use_gossip_stream(stream: Stream) -> Iterator[Stream]:
    """Yield a gossip stream and close it afterwards. Raises `GossipError` if the engine gives no answer, or a
    malformed answer."""
    with closing(stream):
        try:
            yield stream
        except TimeoutError as e:
            raise GossipError(f"no gossip answer within {PUSH_PULL_SECONDS:g} s") from e
        except (OSError, EOFError) as e:
            raise GossipError(f"gossip: {e}") from e
        except ValueError as e:
            raise GossipError(f"the gossip answer {e}") from e


def exchange_members(stream: Stream, push: Iterable[GossipMember] = ()) -> tuple[GossipMember, ...]:
    """Send ``push`` to an engine in a memberlist push/pull, and return the members that the engine knows."""
    with use_gossip_stream(stream):
        return push_pull(stream, push).members


def fetch_gossip_view(reader: Reader, address: str) -> GossipView | None:
    """Return the members that a host's engine sees, or None if its gossip does not answer (yet). Raises
    `NoWayToPorts` if ssh can't reach any port on the host."""
    try:
        members = exchange_members(reader.stream(address, GOSSIP_PORT))
    except NoWayToPorts:
        raise
    except (ConnectionProblem, GossipError):
        return None
    return GossipView(IPv4Address(address), members)


def announce_departed_endpoints(connect: Callable[[], Stream], departed: Iterable[SerfEndpoint]) -> None:
    """Send one engine a serf "leave" event for each container endpoint that is gone. It gossips them to all
    other engines.

    An engine whose host died sends no such events, so the others still list its containers. When another
    container gets one of these addresses behind the same VTEP, they believe that its FDB entry exists, and
    write none (measured on 20.10.5: `Neighbor entry already present`).

    ``connect`` opens a stream to the gossip port. Raises its errors, and `GossipError` if the engine does not
    answer.
    """
    with use_gossip_stream(connect()) as stream:
        lamport_time = parse_event_clock(push_pull(stream))
    for departure in departed:
        for endpoint in (departure.endpoint, ON_DEMAND_ENDPOINT_ID):
            # An engine skips events whose VTEP is spelled like its own, and may have entries that lead there.
            entry = replace(departure, vtep=f"::ffff:{departure.vtep}", endpoint=endpoint)
            with use_gossip_stream(connect()) as stream:
                stream.settimeout(PUSH_PULL_SECONDS)
                stream.sendall(encode_serf_event("leave", entry, lamport_time, tcp=True))
                # The engine closes when it has read all of it.
                stream.recv(1)
