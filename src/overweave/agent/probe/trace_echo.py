"""Pings one address, with small packets and with those of the largest size.

Output: ``echo small|full SERIES``, ``refused TYPE CODE FROM MTU``, ``bye``.
"""

from __future__ import annotations

import os

from overweave.agent.linux.capture import ICMP, IpPacket, read_big_endian
from overweave.agent.linux.sockets import format_errno_name
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

from .ping import Pinger, PingSeries

SMALL_DELAYS, FULL_DELAYS = (0, 0.03, 0.06, 0.3, 0.7), (0.07, 0.15, 0.31, 0.71)
SMALL_REPLIES, TIMEOUT_SECONDS, MAX_ICMP_ERRORS = 3, 1.5, 10


def is_error_for_ping(message: bytes, address: str, identifier: int) -> bool:
    """Return whether an ICMP error message quotes an echo request with this destination and identifier."""
    quoted = IpPacket(message[8:])
    return (quoted.protocol, quoted.target, read_big_endian(quoted.payload, 4, 2)) == (
        ICMP,
        address,
        identifier,
    )


def main(token: str, address: str, size: str) -> None:
    """Ping an address with small packets and with ``size`` bytes, and print the results and any ICMP
    errors."""
    loop, small, full = EventLoop(), PingSeries(address), PingSeries(address, int(size))
    refusals: set[str] = set()

    def record_icmp_error(sender: str, message: bytes) -> None:
        if is_error_for_ping(message, address, os.getpid() & 0xFFFF) and len(refusals) < MAX_ICMP_ERRORS:
            refusals.add(f"{message[0]} {message[1]} {sender} {read_big_endian(message, 6, 2)}")

    def stop_if_answered() -> None:
        """Poll, and stop the loop once enough small pings and a full-size ping are answered."""
        if len(small.trips) >= SMALL_REPLIES and full.trips:
            loop.stop()
        loop.call_later(0.005, stop_if_answered)

    try:
        pinger = Pinger(loop, token, record_icmp_error)
    except OSError as e:
        small.error = full.error = format_errno_name(e)
    else:
        pinger.send(small, SMALL_DELAYS, replies=SMALL_REPLIES)
        pinger.send(full, FULL_DELAYS, replies=1)
        loop.call_later(FULL_DELAYS[0], stop_if_answered)
        loop.call_later(TIMEOUT_SECONDS, loop.stop)
        loop.run()
    report(token, "echo", "small", small)
    report(token, "echo", "full", full)
    for refusal in sorted(refusals):
        report(token, "refused", refusal)
    report(token, "bye")
