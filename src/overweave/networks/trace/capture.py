"""Watches an echo request on its path: which interfaces of which namespaces see it, and when.

`agent.trace_capture` in each namespace watches all interfaces there.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Clock, Reader
from overweave.overlay.agent_stages import BYE, READY, StagedReport, reaches
from overweave.remote.agent import Program

from .model import Space

SECONDS = 30
"""After this time a program ends by itself, should the connection be lost."""
READY_SECONDS, BYE_SECONDS = 5.0, 3.0
_SAW = re.compile(
    r"saw [0-9]{1,9} [0-9]{1,12}\.[0-9]{6} (request|reply) [0-9]{1,5} [0-9]{1,3}"
    r"(( [0-9a-f.:]{2,45}){2} [0-9]{1,8})?"
)


@frozen
class Sight:
    """The packet on an interface, whose ``index`` is that of the link in its namespace. ``seconds`` come from
    the host's clock. ``length`` is that of the inner packet in bytes. ``outer`` describes the VXLAN packet
    around it, "" for none."""

    space: Space
    index: int
    reply: bool
    seconds: float
    length: int
    ttl: int
    outer: str = ""


@frozen
class Capture:
    """``failed`` says why a namespace could not be watched."""

    sights: tuple[Sight, ...]
    failed: Mapping[Space, str] = field(default_factory=dict)

    def seen(self, space: Space, index: int, *, reply: bool) -> tuple[Sight, ...]:
        return tuple(s for s in self.sights if (s.space, s.index, s.reply) == (space, index, reply))


@dataclass
class Report(StagedReport):
    space: Space
    sights: list[Sight] = field(default_factory=list)

    def read_result(self, words: list[str]) -> None:
        if _SAW.fullmatch(" ".join(words)):
            _, index, seconds, kind, length, ttl, *vxlan = words
            outer = "{} -> {}, VNI {}".format(*vxlan) if vxlan else ""
            self.sights.append(
                Sight(self.space, int(index), kind == "reply", float(seconds), int(length), int(ttl), outer)
            )


def watch(
    readers: Mapping[str, Reader],
    spaces: tuple[Space, ...],
    during: Callable[[], None],
    *,
    token: str,
    port: int,
    clock: Clock,
    cancel: Cancel,
) -> Capture:
    """Watch all ``spaces`` while ``during`` runs. ``port`` is VXLAN's (UDP).

    Raises `Refused` if a host has no Python, and `ConnectionProblem`.
    """
    reports = {space: Report(space) for space in spaces}
    programs: dict[Space, Program[Report]] = {}

    def start(space: Space) -> None:
        host, report = readers[space.host], reports[space]
        programs[space] = Program(
            host, "trace_capture", token, (port,), report, seconds=SECONDS, namespace=space.path
        )
        if not reaches(programs[space], READY, READY_SECONDS, clock, cancel):
            report.failed = report.failed or "the program that watches did not start"
        if programs[space].no_python:
            raise Refused(
                "--capture needs Python 3.8 or later, which is missing",
                host=space.host,
                hint="install python3, or leave --capture out",
            )

    def stop(space: Space) -> None:
        programs[space].tell(["end"])
        reaches(programs[space], BYE, BYE_SECONDS, clock, cancel)

    try:
        each(spaces, start, cancel=cancel).all()
        during()
        each(spaces, stop, cancel=cancel).all()
    finally:
        for program in programs.values():
            program.close()
    return Capture(
        tuple(sight for report in reports.values() for sight in report.sights),
        {space: report.failed for space, report in reports.items() if report.failed},
    )
