"""Talks to the program at one end of a measurement between hosts (templates/pair-agent.pl)."""

from __future__ import annotations

from dataclasses import dataclass

from overweave.core.protocols import Reader
from overweave.remote.perl_program import Program

from .report import HOST, LIMIT, Report

SECONDS = 20
"""After this time the program ends by itself, even if the connection or the operator's machine is gone."""
SECONDS_PER_PEER = 2
"""It lives longer in a large fleet, where the first program waits until the last one has had its turn."""


@dataclass(frozen=True)
class End:
    """``number`` identifies the host in packets. ``address`` is the one that it advertises."""

    number: int
    address: str


class Agent(Program[Report]):
    """Only one thread may use it at a time."""

    def __init__(
        self, reader: Reader, end: End, *, token: str, vni: int, mtu: int, vxlan: int, peers: int = 0
    ) -> None:
        """Start the program. ``vxlan`` is the UDP port for its VXLAN frames. Raises `ConnectionProblem`."""
        seconds = SECONDS + SECONDS_PER_PEER * peers
        words = (HOST, token, str(end.number), end.address, str(vni), str(mtu), str(vxlan), str(seconds))
        super().__init__(reader, "pair-agent.pl", words, Report(token), limit=LIMIT)
