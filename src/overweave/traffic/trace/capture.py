"""Watches an echo request on its path: which interfaces of which namespaces see it, and when.

`agent.probe.trace_capture` in each namespace watches all interfaces there.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from overweave.checks.probing.agent_stages import BYE, READY, StagedReport, wait_for_stage
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import Clock, Reader
from overweave.remote.agent import AgentProgram

from .model import NamespaceRef

AGENT_LIFETIME_SECONDS = 30
"""After this time a program ends by itself, should the connection be lost."""
READY_SECONDS, BYE_SECONDS = 5.0, 3.0
_PACKET_LINE_PATTERN = re.compile(
    r"saw [0-9]{1,9} [0-9]{1,12}\.[0-9]{6} (request|reply) [0-9]{1,5} [0-9]{1,3}"
    r"(( [0-9a-f.:]{2,45}){2} [0-9]{1,8})?"
)


@frozen
class CapturedPacket:
    """A ping request or reply that was captured on an interface.

    - ``space``: the interface's network namespace.
    - ``index``: the interface's index in that namespace.
    - ``seconds``: the time of the capture, by the host's clock.
    - ``length``: the length of the inner packet in bytes.
    - ``outer``: a description of the VXLAN packet around it; empty if there is none.
    """

    space: NamespaceRef
    index: int
    reply: bool
    seconds: float
    length: int
    ttl: int
    outer: str = ""


@frozen
class Capture:
    """The packets captured in all namespaces. ``failed`` says why a namespace could not be watched."""

    sights: tuple[CapturedPacket, ...]
    failed: Mapping[NamespaceRef, str] = field(default_factory=dict)

    def seen(self, space: NamespaceRef, index: int, *, reply: bool) -> tuple[CapturedPacket, ...]:
        """Return the requests or the replies that were captured on one interface."""
        return tuple(s for s in self.sights if (s.space, s.index, s.reply) == (space, index, reply))


@dataclass
class CaptureReport(StagedReport):
    """The packets that the capture agent reports from one namespace."""

    space: NamespaceRef
    sights: list[CapturedPacket] = field(default_factory=list)

    def read_result(self, words: list[str]) -> None:
        """Store the packet that one output line of the capture helper describes. Other lines are ignored."""
        if _PACKET_LINE_PATTERN.fullmatch(" ".join(words)):
            _, index, seconds, kind, length, ttl, *vxlan = words
            outer = "{} -> {}, VNI {}".format(*vxlan) if vxlan else ""
            self.sights.append(
                CapturedPacket(
                    self.space, int(index), kind == "reply", float(seconds), int(length), int(ttl), outer
                )
            )


def capture_packets(
    readers: Mapping[str, Reader],
    spaces: tuple[NamespaceRef, ...],
    during: Callable[[], None],
    *,
    token: str,
    port: int,
    clock: Clock,
    cancel: CancelFlag,
) -> Capture:
    """Capture the pings that carry ``token`` in the network namespaces ``spaces``, while the function
    ``during`` runs. ``port`` is VXLAN's UDP port.

    Raises `Refused` if a host has no Python, and `ConnectionProblem`.
    """
    reports = {space: CaptureReport(space) for space in spaces}
    programs: dict[NamespaceRef, AgentProgram[CaptureReport]] = {}

    def start_capture(space: NamespaceRef) -> None:
        host, report = readers[space.host], reports[space]
        programs[space] = AgentProgram(
            host,
            "trace_capture",
            token,
            (port,),
            report,
            seconds=AGENT_LIFETIME_SECONDS,
            namespace=space.path,
        )
        if not wait_for_stage(programs[space], READY, READY_SECONDS, clock, cancel):
            report.failed = report.failed or "the program that watches did not start"
        if programs[space].no_python:
            raise Refused(
                "--capture needs Python 3.8 or later, which is missing",
                host=space.host,
                hint="install python3, or leave --capture out",
            )

    def stop_capture(space: NamespaceRef) -> None:
        programs[space].send_lines(["end"])
        wait_for_stage(programs[space], BYE, BYE_SECONDS, clock, cancel)

    try:
        run_parallel(spaces, start_capture, cancel=cancel).all()
        during()
        run_parallel(spaces, stop_capture, cancel=cancel).all()
    finally:
        for program in programs.values():
            program.close()
    return Capture(
        tuple(sight for report in reports.values() for sight in report.sights),
        {space: report.failed for space, report in reports.items() if report.failed},
    )
