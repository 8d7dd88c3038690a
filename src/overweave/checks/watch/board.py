"""What is known of each host, the verdict, and what changed when. Pure: all times are the operator's."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from enum import StrEnum
from functools import cached_property

from overweave.agent.model.records import ACCEPTED, FAILED, KINDS, PASSED
from overweave.agent.monitor.state import STALE_SECONDS, STARTING, MonitorState, format_state_changes
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count, format_sources, join_first_items

MAX_EVENTS = 10_000
FIRST_RESULT_SECONDS = 60
"""The time that a host has for its first result: facts are gathered, and new containers get their grace
period."""
HEALTHY, NOT_HEALTHY = "healthy", "NOT healthy"
MAX_NAMED_HOSTS = 3


class EventLevel(StrEnum):
    ERROR = "error"
    WARNING = "warning"
    NOTICE = "notice"

    @classmethod
    def from_syslog_priority(cls, priority: int) -> EventLevel:
        """Return the level for a syslog priority number."""
        return cls.ERROR if priority <= 3 else cls.WARNING if priority == 4 else cls.NOTICE


class SampleSource(StrEnum):
    """The origin of a host's results: its installed monitor, or probes that `overweave watch` runs."""

    MONITOR = "monitor"
    WATCH = "watch"


@frozen
class Event:
    """An entry in the event log of `overweave watch`: a change on one host, or in the fleet's overall health
    if ``host`` is empty."""

    time: float
    host: str
    level: EventLevel
    text: str


@frozen
class Sample:
    """One update from a host that `overweave watch` follows.

    With neither a ``state`` nor a ``problem``, the host's first result is yet to come.

    - ``source``: whether the results come from the host's installed monitor or from probes that `overweave
      watch` runs.
    - ``state``: the host's probe results; None if it has none.
    - ``problem``: what prevents the host from having results; empty if nothing does.
    - ``history``: the events that happened while nobody watched.
    """

    host: str
    time: float
    source: SampleSource | None = None
    state: MonitorState | None = None
    problem: str = ""
    history: tuple[Event, ...] = ()


@frozen
class WatchedHost:
    """One host's row in the `overweave watch` display.

    Before the host's first result, it has neither a ``state`` nor a ``problem``.

    - ``source``: whether the results come from the host's installed monitor or from probes that `overweave
      watch` runs.
    - ``state``: the host's latest probe results; None if it has none.
    - ``problem``: what prevents the host from having results; empty if nothing does.
    """

    name: str
    source: SampleSource | None = None
    state: MonitorState | None = None
    problem: str = ""

    @property
    def why(self) -> str:
        """The reason why the host is not healthy; empty if none is known."""
        return self.state.why if self.state else self.problem


@frozen
class FleetView:
    """A snapshot of the watched fleet at one ``time``. ``events`` are in chronological order."""

    time: float
    rows: tuple[WatchedHost, ...]
    events: Sequence[Event] = ()

    @cached_property
    def states(self) -> list[MonitorState]:
        """The current states of the hosts that have one."""
        return [row.state for row in self.rows if row.state]

    @property
    def waiting(self) -> int:
        """The number of hosts whose first result is still awaited."""
        return sum(not (row.state or row.problem) for row in self.rows)

    @cached_property
    def healthy(self) -> bool | None:
        """Whether the fleet is healthy; None while that depends on hosts without a first result."""
        if any(row.why for row in self.rows):
            return False
        return None if self.waiting else any(state.containers for state in self.states)

    def count(self, result: str) -> int:
        """Count the probes with this result on all hosts."""
        return sum(count for state in self.states for _, outcome, count in state.counts if outcome == result)

    @property
    def summary(self) -> str:
        """One line with the fleet's verdict and its counts of probes."""
        hosts = format_count(len(self.rows), "host")
        if self.healthy is None:
            return f"waiting for the first result of {self.waiting} of {hosts}"
        if self.healthy:
            anchors = sum(state.anchors for state in self.states)
            containers = format_sources(sum(state.containers for state in self.states) - anchors, anchors)
            accepted = f", {count} accepted" if (count := self.count(ACCEPTED)) else ""
            passed = format_count(self.count(PASSED), "probe")
            return f"{HEALTHY}: {passed} of {containers} on {hosts} passed{accepted}"
        # A state counts all probes of containers, and lists those of its monitor.
        monitor_failures = sum(result.kind not in KINDS for state in self.states for result in state.failed)
        failed, failing = self.count(FAILED) + monitor_failures, sum(bool(state.why) for state in self.states)
        probes = format_count(failed, "probe") if failed else "probes"
        lost = [row.name for row in self.rows if row.problem]
        parts = (
            f"{probes} failed on {failing} of {hosts}" if failing else "",
            f"no result from {join_first_items(lost, MAX_NAMED_HOSTS)}" if lost else "",
        )
        return f"{NOT_HEALTHY}: {'; '.join(filter(None, parts)) or 'no container runs on an overlay'}"


class Board:
    """Tracks the state of each watched host from its samples, and turns changes into events."""

    def __init__(self, hosts: Iterable[str], now: float) -> None:
        self._rows = {name: WatchedHost(name) for name in hosts}
        self._started = now
        self._last: dict[str, MonitorState] = {}
        self._verdict: bool | None = None
        self.view = FleetView(now, tuple(self._rows.values()))

    def advance(self, samples: Iterable[Sample], now: float) -> list[Event]:
        """Apply new samples and timeouts to `view`, and return the resulting events."""
        new_events = [event for sample in samples for event in self._apply_sample(sample)]
        for row in list(self._rows.values()):
            # Also if this machine has slept, or its clock was set back.
            if row.state and not abs(now - row.state.time) <= STALE_SECONDS:
                new_events += self._mark_host_lost(
                    row, f"its last result is older than {STALE_SECONDS} s", now
                )
            elif not (row.state or row.problem) and abs(now - self._started) > FIRST_RESULT_SECONDS:
                new_events += self._mark_host_lost(
                    row, f"it has given no result within {FIRST_RESULT_SECONDS} s", now
                )
        view = FleetView(now, tuple(self._rows.values()), self.view.events)
        if not view.waiting and view.healthy != self._verdict:
            self._verdict = view.healthy
            new_events.append(
                Event(now, "", EventLevel.NOTICE if view.healthy else EventLevel.ERROR, view.summary)
            )
        if new_events:
            new_events.sort(key=lambda event: event.time)
            view = replace(
                view, events=sorted((*view.events, *new_events), key=lambda e: e.time)[-MAX_EVENTS:]
            )
        self.view = view
        return new_events

    def _apply_sample(self, sample: Sample) -> Iterator[Event]:
        """Update a host's row from a new sample, and yield an event for each change."""
        host, state = sample.host, sample.state
        self._rows[host] = row = replace(self._rows[host], source=sample.source or self._rows[host].source)
        yield from sample.history
        if state is None:
            yield from self._mark_host_lost(row, sample.problem, sample.time) if sample.problem else ()
            return
        # After a gap, the verdict is news even if it is the same as before.
        before = row.state or self._last.get(host, MonitorState(host))._replace(why=STARTING)
        already_reported = {_get_deduplication_key(event.text) for event in sample.history} | (
            set() if row.why else {HEALTHY}
        )
        for line in format_state_changes(before, state):
            if _get_deduplication_key(text := to_safe_line(line[3:])) not in already_reported:
                yield Event(sample.time, host, EventLevel.from_syslog_priority(int(line[1])), text)
        self._rows[host], self._last[host] = replace(row, state=state, problem=""), state

    def _mark_host_lost(self, row: WatchedHost, problem: str, now: float) -> list[Event]:
        """Clear a host's probe results, show ``problem`` in its row instead, and return the resulting
        events.

        There is no event if the row already showed a problem, since the reason keeps changing while a host
        boots.
        """
        self._rows[row.name] = replace(row, state=None, problem=problem)
        return [] if row.problem else [Event(now, row.name, EventLevel.ERROR, f"{NOT_HEALTHY}: {problem}")]


def _get_deduplication_key(text: str) -> str:
    """Return the part of an event's text by which duplicates are recognized.

    All `NOT_HEALTHY` messages share one key, because the journal's message has the counts from when the
    failure began, which may differ from the current ones.
    """
    return NOT_HEALTHY if text.startswith(NOT_HEALTHY) else text
