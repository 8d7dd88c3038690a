"""What is known of each host, the verdict, and what changed when. Pure: all times are the operator's."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from enum import StrEnum
from functools import cached_property

from overweave.agent.monitor_state import STALE_SECONDS, STARTING, State, changes
from overweave.agent.records import ACCEPTED, FAILED, KINDS, PASSED
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.core.wording import counted, listed_first

MOST_EVENTS = 10_000
FIRST_SECONDS = 60
"""A host has so long for its first result: facts are gathered, and young containers get their time."""
HEALTHY, NOT_HEALTHY = "healthy", "NOT healthy"
MOST_NAMED = 3


class Level(StrEnum):
    ERROR = "error"
    WARNING = "warning"
    NOTICE = "notice"

    @classmethod
    def of(cls, priority: int) -> Level:
        """By syslog's numbers."""
        return cls.ERROR if priority <= 3 else cls.WARNING if priority == 4 else cls.NOTICE


class Source(StrEnum):
    MONITOR = "monitor"
    WATCH = "watch"


@frozen
class Event:
    """A change at a host, or of the fleet's verdict if ``host`` is ""."""

    time: float
    host: str
    level: Level
    text: str


@frozen
class Sample:
    """A host's ``state``, or the ``problem`` that it has none; with neither, its first one is yet to come.
    ``history`` is what happened while nobody watched."""

    host: str
    time: float
    source: Source | None = None
    state: State | None = None
    problem: str = ""
    history: tuple[Event, ...] = ()


@frozen
class Row:
    """A host. It has a current ``state``, or a ``problem``, or neither before its first result."""

    name: str
    source: Source | None = None
    state: State | None = None
    problem: str = ""

    @property
    def why(self) -> str:
        """Why it is not healthy."""
        return self.state.why if self.state else self.problem


@frozen
class View:
    """The fleet at a ``time``. ``events`` are in the order of their times."""

    time: float
    rows: tuple[Row, ...]
    events: Sequence[Event] = ()

    @cached_property
    def states(self) -> list[State]:
        return [row.state for row in self.rows if row.state]

    @property
    def waiting(self) -> int:
        return sum(not (row.state or row.problem) for row in self.rows)

    @cached_property
    def healthy(self) -> bool | None:
        """None while that depends on hosts without a first result."""
        if any(row.why for row in self.rows):
            return False
        return None if self.waiting else any(state.containers for state in self.states)

    def count(self, result: str) -> int:
        return sum(count for state in self.states for _, its, count in state.counts if its == result)

    @property
    def summary(self) -> str:
        hosts = counted(len(self.rows), "host")
        if self.healthy is None:
            return f"waiting for the first result of {self.waiting} of {hosts}"
        if self.healthy:
            containers = counted(sum(state.containers for state in self.states), "container")
            accepted = f", {count} accepted" if (count := self.count(ACCEPTED)) else ""
            passed = counted(self.count(PASSED), "probe")
            return f"{HEALTHY}: {passed} of {containers} on {hosts} passed{accepted}"
        # A state counts all probes of containers, and lists those of its monitor.
        own = sum(result.kind not in KINDS for state in self.states for result in state.failed)
        failed, failing = self.count(FAILED) + own, sum(bool(state.why) for state in self.states)
        probes = counted(failed, "probe") if failed else "probes"
        lost = [row.name for row in self.rows if row.problem]
        parts = (
            f"{probes} failed on {failing} of {hosts}" if failing else "",
            f"no result from {listed_first(lost, MOST_NAMED)}" if lost else "",
        )
        return f"{NOT_HEALTHY}: {'; '.join(filter(None, parts)) or 'no container runs on an overlay'}"


class Board:
    def __init__(self, hosts: Iterable[str], now: float) -> None:
        self._rows = {name: Row(name) for name in hosts}
        self._started = now
        self._last: dict[str, State] = {}
        self._verdict: bool | None = None
        self.view = View(now, tuple(self._rows.values()))

    def advance(self, samples: Iterable[Sample], now: float) -> list[Event]:
        """Bring `view` up to date. Returns the new events."""
        new = [event for sample in samples for event in self._take(sample)]
        for row in list(self._rows.values()):
            # Also if this machine has slept, or its clock was set back.
            if row.state and not abs(now - row.state.time) <= STALE_SECONDS:
                new += self._lose(row, f"its last result is older than {STALE_SECONDS} s", now)
            elif not (row.state or row.problem) and abs(now - self._started) > FIRST_SECONDS:
                new += self._lose(row, f"it has given no result within {FIRST_SECONDS} s", now)
        view = View(now, tuple(self._rows.values()), self.view.events)
        if not view.waiting and view.healthy != self._verdict:
            self._verdict = view.healthy
            new.append(Event(now, "", Level.NOTICE if view.healthy else Level.ERROR, view.summary))
        if new:
            new.sort(key=lambda event: event.time)
            view = replace(view, events=sorted((*view.events, *new), key=lambda e: e.time)[-MOST_EVENTS:])
        self.view = view
        return new

    def _take(self, sample: Sample) -> Iterator[Event]:
        host, state = sample.host, sample.state
        self._rows[host] = row = replace(self._rows[host], source=sample.source or self._rows[host].source)
        yield from sample.history
        if state is None:
            yield from self._lose(row, sample.problem, sample.time) if sample.problem else ()
            return
        # After a gap, the verdict is news even if it is the same as before.
        before = row.state or self._last.get(host, State(host))._replace(why=STARTING)
        known = {_subject(event.text) for event in sample.history} | (set() if row.why else {HEALTHY})
        for line in changes(before, state):
            if _subject(text := one_line(line[3:])) not in known:
                yield Event(sample.time, host, Level.of(int(line[1])), text)
        self._rows[host], self._last[host] = replace(row, state=state, problem=""), state

    def _lose(self, row: Row, problem: str, now: float) -> list[Event]:
        """One event, however the reason changes while a host boots."""
        self._rows[row.name] = replace(row, state=None, problem=problem)
        return [] if row.problem else [Event(now, row.name, Level.ERROR, f"{NOT_HEALTHY}: {problem}")]


def _subject(text: str) -> str:
    """The journal has a verdict with the numbers of the moment when it began."""
    return NOT_HEALTHY if text.startswith(NOT_HEALTHY) else text
