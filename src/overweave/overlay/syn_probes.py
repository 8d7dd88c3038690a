"""Sends SYN probes to addresses, and sees in which container each arrives.

A SYN probe is the first packet of a TCP connection that is never completed. Kernels answer it, so it needs
nothing of an image, and the program at the port does not notice it.
"""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from overweave.agent.syn_probe import CLOSED as CLOSED
from overweave.agent.syn_probe import OPEN as OPEN
from overweave.core.frozen import frozen
from overweave.core.parallel import each
from overweave.remote.agent import NO_PYTHON, Program
from overweave.remote.facts.parsing import ip, ipv4, number

from .agent_stages import BYE, READY, StagedReport, reaches
from .session import Session

SECONDS = 60
LIMIT = 1 << 23
"""Bytes that are read from one program."""
Target = tuple[str, int]
"""An address and a TCP port."""


@frozen
class Netns:
    """A network namespace: its path on a host, "" for the host's own."""

    host: str
    path: str = ""


@frozen
class Request:
    """The names to resolve at a spot, and how many probes to send to each target."""

    names: tuple[str, ...] = ()
    probes: Mapping[Target, int] = field(default_factory=dict)


@frozen
class SynProbe:
    """``answer`` is `OPEN`, `CLOSED` or "" for none. ``task`` is the one where it arrived, "" if none saw it.
    It was sent from the address ``source``, and arrived from ``seen_as``."""

    answer: str = ""
    source: str = ""
    task: str = ""
    seen_as: str = ""


@frozen
class Response:
    """The results at a spot, with the keys of its `Request`. ``problem`` says why there are none."""

    names: Mapping[str, frozenset[str]]
    probes: Mapping[Target, Sequence[SynProbe]]
    problem: str


@frozen
class Responses:
    """``watched``: the tasks at which arrivals could be seen."""

    by_spot: Mapping[Netns, Response]
    watched: frozenset[str]


@dataclass
class _Report(StagedReport):
    """Of `agent.syn_probe` and `agent.syn_watch`."""

    watched: set[str] = field(default_factory=set)
    names: dict[str, frozenset[str]] = field(default_factory=dict)
    answers: dict[int | None, tuple[str, str]] = field(default_factory=dict)
    arrivals: dict[int | None, tuple[str, str]] = field(default_factory=dict)

    def read_result(self, words: list[str]) -> None:
        match words:
            case ["watching", path]:
                self.watched.add(path)
            case ["name", name, *addresses]:
                self.names[name] = frozenset(filter(ipv4, addresses))
            case ["answer", which, answer, source] if answer in (OPEN, CLOSED):
                self.answers[number(which)] = answer, ip(source)
            case ["saw", path, which, source]:
                self.arrivals[number(which)] = path, ip(source)


def send_probes(session: Session, requests: Mapping[Netns, Request], tasks: Mapping[Netns, str]) -> Responses:
    """Serve the requests at all spots at once, and watch ``tasks`` meanwhile. Raises `ConnectionProblem`."""
    token, first = secrets.token_hex(8), (1024 + secrets.randbelow(2048)) << 20
    count = itertools.count(first)
    numbers = {
        spot: {to: list(itertools.islice(count, times)) for to, times in request.probes.items()}
        for spot, request in requests.items()
    }
    watchers: dict[str, Program[_Report]] = {}

    def watch(host: str) -> None:
        arguments = (first, *(spot.path for spot in tasks if spot.host == host))
        watchers[host] = Program(
            session.hosts[host], "syn_watch", token, arguments, _Report(), seconds=3 * SECONDS, limit=LIMIT
        )
        reaches(watchers[host], READY, SECONDS, session.clock, session.cancel)

    def send(spot: Netns) -> _Report:
        lines = [f"name {name}" for name in requests[spot].names]
        lines += [f"probe {n} {to} {port}" for (to, port), batch in numbers[spot].items() for n in batch]
        host = session.hosts[spot.host]
        program = Program(
            host, "syn_probe", token, (), _Report(), seconds=SECONDS, limit=LIMIT, namespace=spot.path
        )
        return _finish(session, program, [*lines, "go"])

    try:
        each({spot.host for spot in tasks}, watch, cancel=session.cancel).all()
        sent = each(requests, send, cancel=session.cancel).all()
        seen = each(watchers, lambda h: _finish(session, watchers[h], ["end"]), cancel=session.cancel).all()
    finally:
        for watcher in watchers.values():
            watcher.close()
    arrivals = {
        which: (tasks.get(Netns(host, path), ""), source)
        for host, report in seen.items()
        for which, (path, source) in report.arrivals.items()
    }

    def response(spot: Netns, report: _Report) -> Response:
        probes = {
            to: [SynProbe(*report.answers.get(n, ("", "")), *arrivals.get(n, ("", ""))) for n in batch]
            for to, batch in numbers[spot].items()
        }
        return Response(report.names, probes, report.failed)

    return Responses(
        {spot: response(spot, report) for spot, report in sent.items()},
        frozenset(
            t for at, t in tasks.items() if at.path in seen[at.host].watched and not seen[at.host].failed
        ),
    )


def _finish(session: Session, program: Program[_Report], lines: Sequence[str]) -> _Report:
    try:
        program.tell(lines)
        if not reaches(program, BYE, SECONDS, session.clock, session.cancel) and not program.report.failed:
            broke_off = "the measurement broke off, as when its container ends: run it again"
            program.report.failed = f"{NO_PYTHON}: install python3" if program.no_python else broke_off
    finally:
        program.close()
    return program.report
