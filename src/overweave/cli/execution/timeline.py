"""Where the time of a run goes: what each host did, from when to when."""

from __future__ import annotations

import threading
from dataclasses import dataclass


@dataclass
class Span:
    """One activity in the timeline of a run.

    - ``what``: a description of the activity.
    - ``start``, ``end``: when it began and ended, in seconds since the start of the run.
    - ``calls``: the number of commands and Docker engine calls that it took.
    - ``done``: whether its step has finished, so that later calls don't extend it.
    """

    what: str
    start: float
    end: float
    calls: int = 0
    done: bool = False

    @property
    def seconds(self) -> float:
        return self.end - self.start


class Timeline:
    """A record of what each host did during a run, and when.

    ``lanes`` has the spans of each host, and under "" those of the whole fleet. A host's span ends with
    its last answer, so a gap is time in which it waited for others. Threads may write at the same time.
    """

    def __init__(self) -> None:
        self.lanes: dict[str, list[Span]] = {"": []}
        self._lock = threading.Lock()
        self._of_fleet: Span | None = None

    def begin(self, host: str, activity: str, now: float) -> None:
        """Record that ``host`` starts an activity, ``now`` seconds into the run. The host "" is the whole
        fleet.

        An update of an unfinished activity, such as "upload: 25 %" after "upload", starts no new one.
        """
        with self._lock:
            if self._of_fleet:
                self._of_fleet.end = now
            lane = self.lanes.setdefault(host, [])
            if not any(activity.startswith(f"{span.what}: ") for span in lane if not span.done):
                lane.append(Span(activity, now, now))
            self._of_fleet = None if host else lane[-1]

    def record_answer(self, host: str, now: float, *, finished_step: str = "") -> None:
        """Record that a call to ``host`` returned, by extending the host's current activity to the time
        ``now``.

        ``finished_step`` names a plan step to mark as done. Later calls don't extend that step, since they
        serve other hosts, for example by fetching a join token.
        """
        with self._lock:
            if fleet_span := self._of_fleet:
                fleet_span.end = now
            if not host:
                return
            lane = self.lanes.setdefault(host, [])
            if fleet_span and (not lane or lane[-1].start < fleet_span.start):
                lane.append(Span(fleet_span.what, fleet_span.start, now))
            # An upload may end after steps that began later.
            span = next((span for span in reversed(lane) if span.what.startswith(finished_step)), None)
            if span and not span.done:
                span.end, span.done = now, bool(finished_step)
                span.calls += not finished_step
