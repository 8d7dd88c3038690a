"""Pings one address, with small packets and with those of the largest size.

Output: ``echo small|full SERIES``, ``refused TYPE CODE FROM MTU``, ``bye``.
"""

from __future__ import annotations

import os

from .capture import ICMP, Packet, number_at
from .loop import Loop
from .ping import Pinger, Series
from .protocol import report
from .sockets import error_name

SMALL_DELAYS, FULL_DELAYS = (0, 0.03, 0.06, 0.3, 0.7), (0.07, 0.15, 0.31, 0.71)
SMALL_REPLIES, SECONDS, MOST_REFUSALS = 3, 1.5, 10


def is_about(message: bytes, address: str, identifier: int) -> bool:
    """Whether an ICMP error message quotes an echo request with this destination and identifier."""
    quoted = Packet(message[8:])
    return (quoted.protocol, quoted.target, number_at(quoted.payload, 4, 2)) == (ICMP, address, identifier)


def main(token: str, address: str, size: str) -> None:
    loop, small, full = Loop(), Series(address), Series(address, int(size))
    refusals: set[str] = set()

    def note_refusal(sender: str, message: bytes) -> None:
        if is_about(message, address, os.getpid() & 0xFFFF) and len(refusals) < MOST_REFUSALS:
            refusals.add(f"{message[0]} {message[1]} {sender} {number_at(message, 6, 2)}")

    def stop_if_answered() -> None:
        if len(small.trips) >= SMALL_REPLIES and full.trips:
            loop.stop()
        loop.after(0.005, stop_if_answered)

    try:
        pinger = Pinger(loop, token, note_refusal)
    except OSError as e:
        small.error = full.error = error_name(e)
    else:
        pinger.send(small, SMALL_DELAYS, replies=SMALL_REPLIES)
        pinger.send(full, FULL_DELAYS, replies=1)
        loop.after(FULL_DELAYS[0], stop_if_answered)
        loop.after(SECONDS, loop.stop)
        loop.run()
    report(token, "echo", "small", small)
    report(token, "echo", "full", full)
    for refusal in sorted(refusals):
        report(token, "refused", refusal)
    report(token, "bye")
