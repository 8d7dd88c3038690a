"""Knocks at addresses, and sees in which container each knock arrives.

A knock is the first packet of a TCP connection that is never completed. Kernels answer it, so it needs
nothing of an image, and the program behind the port does not notice it.
"""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from overweave.core.parallel import each
from overweave.core.printable import one_line
from overweave.remote.facts.parsing import ipv4, number
from overweave.remote.perl_program import Program

from .session import Session

OPEN, CLOSED = "open", "closed"
SECONDS = 60.0
LIMIT = 1 << 23
"""Bytes that are read from one program."""


@dataclass(frozen=True)
class Spot:
    """A network namespace: its path on a host, "" for the host's own."""

    host: str
    path: str = ""


@dataclass(frozen=True)
class Wanted:
    """What to do at a spot. ``knocks`` says how often to knock at each address and port."""

    names: tuple[str, ...] = ()
    knocks: Mapping[tuple[str, int], int] = field(default_factory=dict)


@dataclass(frozen=True)
class Knock:
    """``answer`` is `OPEN`, `CLOSED` or "" for none. ``task`` is the one where it arrived, "" if none saw it.
    It was sent from the address ``source``, and arrived from ``seen_as``."""

    answer: str = ""
    source: str = ""
    task: str = ""
    seen_as: str = ""


@dataclass(frozen=True)
class Heard:
    """The results at a spot, with the keys of `Wanted`. ``problem`` says why there are none."""

    names: Mapping[str, frozenset[str]] = field(default_factory=dict)
    knocks: Mapping[tuple[str, int], Sequence[Knock]] = field(default_factory=dict)
    problem: str = ""


@dataclass(frozen=True)
class Round:
    """``watched``: the tasks at which arrivals could be seen."""

    heard: Mapping[Spot, Heard]
    watched: frozenset[str]


class _Report:
    def __init__(self, token: str) -> None:
        self.over = False
        self.problem = ""
        self.ready: dict[str, bool] = {}
        self.names: dict[str, frozenset[str]] = {}
        self.answers: dict[int | None, tuple[str, str]] = {}
        self.arrivals: dict[int | None, tuple[str, str]] = {}
        self._token = token

    def line(self, data: bytes) -> None:
        token, _, rest = data.decode(errors="replace").partition(" ")
        match rest.split() if token == self._token else []:
            case [_, "missing", "perl"]:
                self.over, self.problem = True, "the host has no Perl: install perl-base"
            case ["failed", *why]:
                self.over, self.problem = True, one_line(" ".join(why), 200)
            case ["bye"]:
                self.over = True
            case ["ready" | "gone" as state, path]:
                self.ready[path] = state == "ready"
            case ["name", name, *addresses]:
                self.names[name] = frozenset(filter(ipv4, addresses))
            case ["answer", which, "open" | "closed" as answer, source]:
                self.answers[number(which)] = answer, ipv4(source)
            case ["saw", path, which, source]:
                self.arrivals[number(which)] = path, ipv4(source)


def knock(session: Session, wanted: Mapping[Spot, Wanted], tasks: Mapping[Spot, str]) -> Round:
    """Do what is wanted at all spots at once, and watch ``tasks`` meanwhile. Raises `ConnectionProblem`."""
    token, mark = secrets.token_hex(8), 1024 + secrets.randbelow(2048)
    count = itertools.count(mark << 20)
    numbers = {
        spot: {to: list(itertools.islice(count, times)) for to, times in its.knocks.items()}
        for spot, its in wanted.items()
    }
    watchers: dict[str, Program[_Report]] = {}

    def watch(host: str) -> None:
        paths = [spot.path for spot in tasks if spot.host == host]
        words = ("watch", token, str(mark), *paths)
        watchers[host] = Program(session.hosts[host], "knock-watch.pl", words, _Report(token), limit=LIMIT)
        watchers[host].listen(
            lambda said: said.over or len(said.ready) == len(paths), SECONDS, session.clock, session.cancel
        )

    def call(spot: Spot) -> _Report:
        lines = [f"name {name}" for name in wanted[spot].names]
        lines += [f"knock {n} {to} {port}" for (to, port), its in numbers[spot].items() for n in its]
        host, report = session.hosts[spot.host], _Report(token)
        program = Program(host, "knock.pl", ("knock", token), report, limit=LIMIT, namespace=spot.path)
        return _finish(session, program, [*lines, "go"])

    try:
        each({spot.host for spot in tasks}, watch, cancel=session.cancel).all()
        called = each(wanted, call, cancel=session.cancel).all()
        seen = each(watchers, lambda h: _finish(session, watchers[h], ["end"]), cancel=session.cancel).all()
    finally:
        for watcher in watchers.values():
            watcher.close()
    arrivals = {
        which: (tasks.get(Spot(host, path), ""), source)
        for host, report in seen.items()
        for which, (path, source) in report.arrivals.items()
    }

    def heard(spot: Spot, report: _Report) -> Heard:
        knocks = {
            to: [Knock(*report.answers.get(n, ("", "")), *arrivals.get(n, ("", ""))) for n in its]
            for to, its in numbers[spot].items()
        }
        return Heard(report.names, knocks, report.problem)

    return Round(
        {spot: heard(spot, report) for spot, report in called.items()},
        frozenset(t for at, t in tasks.items() if seen[at.host].ready.get(at.path) and seen[at.host].over),
    )


def _finish(session: Session, program: Program[_Report], lines: Sequence[str]) -> _Report:
    try:
        program.tell(lines)
        if not program.listen(lambda said: said.over, SECONDS, session.clock, session.cancel):
            program.report.problem = "the measurement broke off, as when its container ends: run it again"
    finally:
        program.close()
    return program.report
