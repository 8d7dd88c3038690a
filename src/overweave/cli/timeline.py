"""Where the time of a run goes: what each host did, from when to when."""

from __future__ import annotations

import threading
from dataclasses import dataclass


@dataclass
class Span:
    """``start`` and ``end`` are seconds since the start of the run. ``calls``: how many commands and calls to
    the engine it took."""

    what: str
    start: float
    end: float
    calls: int = 0
    done: bool = False

    @property
    def seconds(self) -> float:
        return self.end - self.start


class Timeline:
    """``lanes`` has the spans of each host, and under "" those of the whole fleet. A host's span ends with
    its last answer, so a gap is time in which it waited for others. Threads may write at the same time."""

    def __init__(self) -> None:
        self.lanes: dict[str, list[Span]] = {"": []}
        self._lock = threading.Lock()
        self._of_fleet: Span | None = None

    def begin(self, host: str, what: str, now: float) -> None:
        """Note a line of progress. One that continues a step, as in "upload: 25 %", begins nothing."""
        with self._lock:
            if self._of_fleet:
                self._of_fleet.end = now
            lane = self.lanes.setdefault(host, [])
            if not any(what.startswith(f"{span.what}: ") for span in lane if not span.done):
                lane.append(Span(what, now, now))
            self._of_fleet = None if host else lane[-1]

    def answered(self, host: str, now: float, *, ends: str = "") -> None:
        """``ends``: a step that is done. Its host's later answers, such as a join token, serve others."""
        with self._lock:
            if fleet := self._of_fleet:
                fleet.end = now
            if not host:
                return
            lane = self.lanes.setdefault(host, [])
            if fleet and (not lane or lane[-1].start < fleet.start):
                lane.append(Span(fleet.what, fleet.start, now))
            # An upload may end after steps that began later.
            span = next((span for span in reversed(lane) if span.what.startswith(ends)), None)
            if span and not span.done:
                span.end, span.done = now, bool(ends)
                span.calls += not ends
