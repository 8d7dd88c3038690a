"""Watches an echo request on its path: which interfaces of which namespaces see it, and when.

A program in each namespace watches all interfaces there. It ends with its stream.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from overweave.core.errors import Refused
from overweave.core.parallel import Cancel, each
from overweave.core.printable import one_line
from overweave.core.protocols import Clock, Reader
from overweave.remote.perl_program import Program

SECONDS = 30
"""After this time a program ends by itself, should the connection be lost."""
READY_SECONDS, BYE_SECONDS = 5.0, 3.0
LIMIT = 1 << 20
"""Bytes that are read from one program: five hundred lines need a tenth of it."""
ROLE = "capture"
NO_PERL = "no perl"


@dataclass(frozen=True)
class Place:
    """A namespace to watch: ``path`` leads to it on the host, ``inode`` tells it from others."""

    host: str
    path: str
    inode: int


@dataclass(frozen=True)
class Sight:
    """The packet on an interface, whose ``index`` is that of the link in its namespace. ``seconds`` come from
    the host's clock. ``length`` is that of the inner packet in bytes. ``outer_from``, ``outer_to`` and
    ``vni`` are of the VXLAN packet around it, "" and 0 without one."""

    place: Place
    index: int
    outgoing: bool
    reply: bool
    seconds: float
    length: int
    ttl: int
    source: str
    target: str
    outer_from: str = ""
    outer_to: str = ""
    vni: int = 0


@dataclass(frozen=True)
class Capture:
    """``failed`` says why a namespace could not be watched."""

    sights: tuple[Sight, ...]
    failed: Mapping[Place, str] = field(default_factory=dict)

    def seen(self, place: Place, index: int, *, reply: bool) -> tuple[Sight, ...]:
        return tuple(s for s in self.sights if (s.place, s.index, s.reply) == (place, index, reply))


class Report:
    """What one program said so far."""

    def __init__(self, place: Place, token: str) -> None:
        self.place = place
        self.said: set[str] = set()
        self.failed = ""
        self.sights: list[Sight] = []
        self._token = token

    def line(self, data: bytes) -> None:
        """Take in a line, and ignore one that makes no sense."""
        token, _, rest = data.decode(errors="replace").strip().partition(" ")
        if token != self._token:
            return
        if rest == f"{ROLE} missing perl":
            self.failed = NO_PERL
        elif rest in ("ready", "bye"):
            self.said.add(rest)
        elif rest.startswith("failed "):
            self.failed = one_line(rest.removeprefix("failed "), 200)
        elif match := _SAW.fullmatch(rest):
            outer = match["outer_from"] != "-"
            self.sights.append(
                Sight(
                    place=self.place,
                    index=int(match["index"]),
                    outgoing=match["way"] == "out",
                    reply=match["what"] == "reply",
                    seconds=float(match["seconds"]),
                    length=int(match["length"]),
                    ttl=int(match["ttl"]),
                    source=match["source"],
                    target=match["target"],
                    outer_from=match["outer_from"] if outer else "",
                    outer_to=match["outer_to"] if outer else "",
                    vni=int(match["vni"]) if outer else 0,
                )
            )


_ADDRESS = r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}"
_OUTER = r"[0-9a-f.:]{2,45}"
_SAW = re.compile(
    r"saw (?P<index>[0-9]{1,9}) (?P<way>in|out) (?P<what>request|reply) (?P<seconds>[0-9]{1,12}\.[0-9]{6}) "
    rf"(?P<length>[0-9]{{1,5}}) (?P<ttl>[0-9]{{1,3}}) (?P<source>{_ADDRESS}) (?P<target>{_ADDRESS}) "
    rf"(?P<outer_from>-|{_OUTER}) (?P<outer_to>-|{_OUTER}) [0-9]{{1,3}} (?P<vni>[0-9]{{1,8}})"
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

    Raises `Refused` if a host has no perl, and `ConnectionProblem`.
    """
    reports = {place: Report(place, token) for place in places}
    programs: dict[Place, Program[Report]] = {}

    def start(place: Place) -> None:
        report = reports[place]
        words = (ROLE, token, str(port), str(SECONDS))
        programs[place] = Program(
            readers[place.host], "trace-capture.pl", words, report, limit=LIMIT, namespace=place.path
        )
        programs[place].listen(
            lambda said: "ready" in said.said or bool(said.failed), READY_SECONDS, clock, cancel
        )
        if report.failed == NO_PERL:
            raise Refused(
                "--capture needs Perl, which is missing",
                host=place.host,
                hint="install perl-base, or leave --capture out",
            )
        if "ready" not in report.said:
            report.failed = report.failed or "the program that watches did not start"

    def stop(place: Place) -> None:
        if not reports[place].failed:
            programs[place].tell(["end"])
            programs[place].listen(lambda said: "bye" in said.said, BYE_SECONDS, clock, cancel)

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
