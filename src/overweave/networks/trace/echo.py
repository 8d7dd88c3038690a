"""Sends echo requests from the network namespace of one container to another container."""

from __future__ import annotations

import re
from contextlib import closing
from dataclasses import dataclass, field

from overweave.agent.ping import SMALL
from overweave.core.command import Result, query
from overweave.core.frozen import frozen
from overweave.core.parallel import Cancel
from overweave.core.protocols import Clock, Reader
from overweave.overlay.agent_stages import BYE, StagedReport, reaches
from overweave.overlay.proof.agents import SERIES
from overweave.remote.agent import Program

SECONDS = 10
HEADERS = 28
"""Bytes of IP and ICMP, which ping does not count."""
NOT_FOUND = 127
NOT_SENT = "the packets could not be sent from the container's network"
UNREACHABLE = {
    (3, 0): "network unreachable",
    (3, 1): "host unreachable: nobody answers ARP for the address",
    (3, 3): "port unreachable",
    (3, 4): "the packet is too large",
    (3, 9): "prohibited by a firewall",
    (3, 10): "prohibited by a firewall",
    (3, 13): "prohibited by a firewall",
    (11, 0): "TTL exceeded: there is a routing loop",
}
"""ICMP messages by type and code."""


@frozen
class Count:
    """``milliseconds`` is the shortest round trip. ``errno`` names the error if a request could not be
    sent."""

    sent: int
    answered: int
    milliseconds: float | None = None
    errno: str = ""


@frozen
class Echo:
    """Echo requests in one direction, and their replies. ``full`` are those of ``size`` bytes, which must not
    be fragmented. ``refusals`` say who refused them and why, ``problem`` why nothing was sent."""

    small: Count
    full: Count
    size: int
    refusals: tuple[str, ...] = ()
    problem: str = ""

    @property
    def answered(self) -> bool:
        return self.small.answered > 0

    @property
    def whole(self) -> bool:
        """Whether large requests were answered, too."""
        return self.answered and self.full.answered > 0


@dataclass
class EchoReport(StagedReport):
    """What `agent.trace_echo` reports."""

    counts: dict[str, Count] = field(default_factory=dict)
    refusals: list[str] = field(default_factory=list)

    def read_result(self, words: list[str]) -> None:
        line = " ".join(words)
        if re.fullmatch(f"echo (small|full) {SERIES}", line):
            _, kind, sent, answered, trip, errno = words
            self.counts[kind] = Count(
                int(sent), int(answered), None if trip == "-" else float(trip), errno.strip("-")
            )
        elif re.fullmatch(r"refused [0-9]{1,3} [0-9]{1,3} [0-9.]{7,15} [0-9]{1,5}", line):
            _, kind, code, sender, mtu = words
            why = UNREACHABLE.get((int(kind), int(code)), "unreachable")
            limit = f", {mtu} bytes at the most" if mtu != "0" and "large" in why else ""
            self.refusals.append(f"{sender} says: {why}{limit}")

    def echo(self, size: int) -> Echo:
        small, full = (self.counts.get(kind, Count(0, 0)) for kind in ("small", "full"))
        return Echo(
            small, full, size, tuple(dict.fromkeys(self.refusals[:3])), "" if self.counts else NOT_SENT
        )


def send_echoes(
    reader: Reader, sandbox: str, address: str, *, size: int, token: str, clock: Clock, cancel: Cancel
) -> Echo:
    """``sandbox`` is the path of the namespace to send from: the host's own programs run there, so the image
    may be empty. ``size`` is the largest packet's in bytes. The packets contain ``token``, 16 hex digits."""
    program = Program(
        reader, "trace_echo", token, (address, size), EchoReport(), seconds=SECONDS, namespace=sandbox
    )
    with closing(program):
        reaches(program, BYE, SECONDS, clock, cancel)
    if not program.no_python:
        return program.report.echo(size)
    ping = ("nsenter", f"--net={sandbox}", "ping", "-n", "-W", "1", "-i", "0.2", "-M", "do")
    pings = (
        query(*ping, "-c", n, "-s", str(each - HEADERS), address) for n, each in (("3", SMALL), ("1", size))
    )
    small, full = reader.ask(*pings)
    problem = "" if parse_ping(small).sent else NOT_SENT
    if small.status == NOT_FOUND:
        problem = "the host has neither Python nor ping"
    return Echo(parse_ping(small), parse_ping(full), size, problem=problem)


def parse_ping(result: Result) -> Count:
    counts = re.search(r"^([0-9]{1,3}) packets transmitted, ([0-9]{1,3}) ", result.stdout, re.M)
    trip = re.search(r"^r[^=]*= ([0-9]{1,6}\.[0-9]{1,6})/", result.stdout, re.M)
    return Count(int(counts[1]), int(counts[2]), float(trip[1]) if trip else None) if counts else Count(0, 0)
