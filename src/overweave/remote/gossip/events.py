"""Announces that containers have left, with the serf event that their own engine would send.

An engine whose host died sends none, so the others still list its containers. When another container gets one
of these addresses behind the same VTEP, they believe that its FDB entry exists, and write none (measured on
20.10.5: `Neighbor entry already present`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from overweave.agent.memberlist import SECONDS, push_pull
from overweave.agent.serf import Endpoint, event, event_time
from overweave.core.protocols import Stream

from .exchange import gossiping

Left = Endpoint
ON_DEMAND = "dummy"
"""The endpoint id that an engine stores if it asked for the endpoint itself, at the first packet to it."""


def announce_left(connect: Callable[[], Stream], gone: Iterable[Left]) -> None:
    """Announce it to one engine, which passes it on to all others.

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
