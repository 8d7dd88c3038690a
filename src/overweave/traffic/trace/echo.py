"""Sends echo requests from the network namespace of one container to another container."""

from __future__ import annotations

import re
from contextlib import closing
from dataclasses import dataclass, field

from overweave.agent.probe.icmp import SMALL_PING_BYTES
from overweave.checks.probing.agent_stages import BYE, StagedReport, wait_for_stage
from overweave.checks.proof.agents import PING_SERIES_PATTERN
from overweave.core.command import CommandResult, query
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag
from overweave.core.protocols import Clock, Reader
from overweave.remote.agent import AgentProgram

ECHO_TIMEOUT_SECONDS = 10
HEADER_BYTES = 28
"""Bytes of IP and ICMP, which ping does not count."""
COMMAND_NOT_FOUND_STATUS = 127
NOT_SENT_MESSAGE = "the packets could not be sent from the container's network"
ICMP_ERROR_MESSAGES = {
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
class EchoCount:
    """The numbers of sent and answered echo requests (pings) of one size.

    - ``milliseconds``: the shortest round-trip time; None if none was measured.
    - ``errno``: the name of the error if a request could not be sent; otherwise empty.
    """

    sent: int
    answered: int
    milliseconds: float | None = None
    errno: str = ""


@frozen
class EchoResult:
    """The result of sending small and full-size echo requests (pings) in one direction.

    - ``small``: the counts of the small requests and their replies.
    - ``full``: the same counts for the full-size requests, which must not be fragmented.
    - ``size``: the size of a full-size request in bytes.
    - ``refusals``: messages that say who refused requests, and why.
    - ``problem``: the reason if nothing was sent; otherwise empty.
    """

    small: EchoCount
    full: EchoCount
    size: int
    refusals: tuple[str, ...] = ()
    problem: str = ""

    @property
    def answered(self) -> bool:
        """Whether any small request was answered."""
        return self.small.answered > 0

    @property
    def all_sizes_answered(self) -> bool:
        """Whether both small and full-size requests were answered."""
        return self.answered and self.full.answered > 0


@dataclass
class EchoReport(StagedReport):
    """The ping counts and ICMP errors that the helper on the host (`agent.probe.trace_echo`) has reported so
    far."""

    counts: dict[str, EchoCount] = field(default_factory=dict)
    refusals: list[str] = field(default_factory=list)

    def read_result(self, words: list[str]) -> None:
        """Store the ping counts or the ICMP error in one output line of the helper. Other lines are
        ignored."""
        line = " ".join(words)
        if re.fullmatch(f"echo (small|full) {PING_SERIES_PATTERN}", line):
            _, kind, sent, answered, trip, errno = words
            self.counts[kind] = EchoCount(
                int(sent), int(answered), None if trip == "-" else float(trip), errno.strip("-")
            )
        elif re.fullmatch(r"refused [0-9]{1,3} [0-9]{1,3} [0-9.]{7,15} [0-9]{1,5}", line):
            _, kind, code, sender, mtu = words
            why = ICMP_ERROR_MESSAGES.get((int(kind), int(code)), "unreachable")
            limit = f", {mtu} bytes at the most" if mtu != "0" and "large" in why else ""
            self.refusals.append(f"{sender} says: {why}{limit}")

    def to_result(self, size: int) -> EchoResult:
        """Return the reported ping counts and ICMP errors as an `EchoResult`. ``size`` is that of the large
        pings, in bytes."""
        small, full = (self.counts.get(kind, EchoCount(0, 0)) for kind in ("small", "full"))
        return EchoResult(
            small,
            full,
            size,
            tuple(dict.fromkeys(self.refusals[:3])),
            "" if self.counts else NOT_SENT_MESSAGE,
        )


def send_echoes(
    reader: Reader, sandbox: str, address: str, *, size: int, token: str, clock: Clock, cancel: CancelFlag
) -> EchoResult:
    """Ping an address with small packets and with packets of ``size`` bytes, and count the replies.

    ``sandbox`` is the path of the network namespace to send from. The host's Python or ping runs there, so
    the container's image needs no tools. ``token``, 16 hex digits, marks the packets for a capture.
    """
    program = AgentProgram(
        reader,
        "trace_echo",
        token,
        (address, size),
        EchoReport(),
        seconds=ECHO_TIMEOUT_SECONDS,
        namespace=sandbox,
    )
    with closing(program):
        wait_for_stage(program, BYE, ECHO_TIMEOUT_SECONDS, clock, cancel)
    if not program.no_python:
        return program.report.to_result(size)
    ping = ("nsenter", f"--net={sandbox}", "ping", "-n", "-W", "1", "-i", "0.2", "-M", "do")
    pings = (
        query(*ping, "-c", n, "-s", str(packet_size - HEADER_BYTES), address)
        for n, packet_size in (("3", SMALL_PING_BYTES), ("1", size))
    )
    small, full = reader.ask(*pings)
    problem = "" if parse_ping(small).sent else NOT_SENT_MESSAGE
    if small.status == COMMAND_NOT_FOUND_STATUS:
        problem = "the host has neither Python nor ping"
    return EchoResult(parse_ping(small), parse_ping(full), size, problem=problem)


def parse_ping(result: CommandResult) -> EchoCount:
    counts = re.search(r"^([0-9]{1,3}) packets transmitted, ([0-9]{1,3}) ", result.stdout, re.M)
    trip = re.search(r"^r[^=]*= ([0-9]{1,6}\.[0-9]{1,6})/", result.stdout, re.M)
    return (
        EchoCount(int(counts[1]), int(counts[2]), float(trip[1]) if trip else None)
        if counts
        else EchoCount(0, 0)
    )
