"""Watches an echo request on its path: which interfaces of which namespaces see it, and when.

`agent.trace_capture` in each namespace watches all interfaces there.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from overweave.core.errors import Refused
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Clock, Reader
from overweave.overlay.agent_stages import BYE, READY, StagedReport, reaches
from overweave.remote.agent import Program

SECONDS = 30
"""After this time a program ends by itself, should the connection be lost."""
READY_SECONDS, BYE_SECONDS = 5.0, 3.0
_SAW = re.compile(
    r"saw [0-9]{1,9} [0-9]{1,12}\.[0-9]{6} (request|reply) [0-9]{1,5} [0-9]{1,3}"
    r"(( [0-9a-f.:]{2,45}){2} [0-9]{1,8})?"
)


@dataclass(frozen=True)
class Place:
    """A namespace to watch: ``path`` leads to it on the host, ``inode`` tells it from others."""

    host: str
    path: str
    inode: int


@dataclass(frozen=True)
class Sight:
    """The packet on an interface, whose ``index`` is that of the link in its namespace. ``seconds`` come from
    the host's clock. ``length`` is that of the inner packet in bytes. ``outer`` describes the VXLAN packet
    around it, "" for none."""

    place: Place
    index: int
    reply: bool
    seconds: float
    length: int
    ttl: int
    outer: str = ""


@dataclass(frozen=True)
class Capture:
    """``failed`` says why a namespace could not be watched."""

    sights: tuple[Sight, ...]
    failed: Mapping[Place, str] = field(default_factory=dict)

    def seen(self, place: Place, index: int, *, reply: bool) -> tuple[Sight, ...]:
        return tuple(s for s in self.sights if (s.place, s.index, s.reply) == (place, index, reply))


@dataclass
class Report(StagedReport):
    place: Place
    sights: list[Sight] = field(default_factory=list)

    def read_result(self, words: list[str]) -> None:
        if _SAW.fullmatch(" ".join(words)):
            _, index, seconds, kind, length, ttl, *vxlan = words
            outer = "{} -> {}, VNI {}".format(*vxlan) if vxlan else ""
            self.sights.append(
                Sight(self.place, int(index), kind == "reply", float(seconds), int(length), int(ttl), outer)
            )


def watch(
    readers: Mapping[str, Reader],
    places: tuple[Place, ...],
    during: Callable[[], None],
    *,
    token: str,
    port: int,
    clock: Clock,
    cancel: Cancel,
) -> Capture:
    """Watch all places while ``during`` runs. ``port`` is VXLAN's (UDP).

    Raises `Refused` if a host has no Python, and `ConnectionProblem`.
    """
    reports = {place: Report(place) for place in places}
    programs: dict[Place, Program[Report]] = {}

    def start(place: Place) -> None:
        host, report = readers[place.host], reports[place]
        programs[place] = Program(
            host, "trace_capture", token, (port,), report, seconds=SECONDS, namespace=place.path
        )
        if not reaches(programs[place], READY, READY_SECONDS, clock, cancel):
            report.failed = report.failed or "the program that watches did not start"
        if programs[place].no_python:
            raise Refused(
                "--capture needs Python 3.8 or later, which is missing",
                host=place.host,
                hint="install python3, or leave --capture out",
            )

    def stop(place: Place) -> None:
        programs[place].tell(["end"])
        reaches(programs[place], BYE, BYE_SECONDS, clock, cancel)

    try:
        each(places, start, cancel=cancel).all()
        during()
        each(places, stop, cancel=cancel).all()
    finally:
        for program in programs.values():
            program.close()
    return Capture(
        tuple(sight for report in reports.values() for sight in report.sights),
        {place: report.failed for place, report in reports.items() if report.failed},
    )
