"""Repeats a host's visits beside the monitor's rounds, which never wait for a site."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

from overweave.agent.model.visits import Visit
from overweave.agent.project.visits.repeats import Standing, VisitRepeater

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

REPEAT_SECONDS, SILENT_REPEAT_SECONDS = 8, 60
"""The least time between two turns of a visit, and of one that has never had an answer."""
MISDIRECTED_REPEAT_SECONDS = 86400
"""The same for one whose name the server does not take."""
MAX_TURNS = 16
"""So many visits have their turn at a time."""
FIRST_ANSWER_SECONDS = 0.3
"""How long a round waits for new visits, which spares it a repetition."""


class VisitTrack:
    """Follows one visit. Its ``standing`` is None until its first turn has ended."""

    def __init__(self) -> None:
        self.standing: Standing | None = None
        self.due = float("-inf")
        self.thread = threading.Thread()

    def start_turn(self, visit: Visit, repeater: VisitRepeater) -> None:
        is_expected = visit.is_listed or visit.has_answered
        self.due = repeater.clock() + (REPEAT_SECONDS if is_expected else SILENT_REPEAT_SECONDS)
        self.thread = threading.Thread(target=self._take_turn, args=(visit, repeater), daemon=True)
        self.thread.start()

    def _take_turn(self, visit: Visit, repeater: VisitRepeater) -> None:
        self.standing = repeater.take_turn(visit, self.standing)
        if self.standing.visit.is_misdirected:
            self.due = repeater.clock() + MISDIRECTED_REPEAT_SECONDS


class VisitWatch:
    """Gives each visit its turns, in a thread. ``is_waiting`` while a new one has no answer yet."""

    def __init__(self, repeater: VisitRepeater) -> None:
        self.is_waiting = False
        self._repeater = repeater
        self._tracks: dict[Visit, VisitTrack] = {}
        self._threads: list[threading.Thread] = []

    def follow_visits(self, visits: Sequence[Visit], starting: Container[str] = ()) -> list[Visit]:
        """Start the turns that are due, and return those of the visits that have an answer, with that.
        ``starting`` has the IDs of the containers whose failures don't count yet."""
        self._forget_faults_of_ended_change()
        # One that a task has just found to answer is new, so an earlier silence does not turn into an error.
        self._tracks = {visit: self._tracks.get(visit) or VisitTrack() for visit in visits}
        self._start_due_turns()
        for visit, track in self._tracks.items():
            is_failing = track.standing and not track.standing.visit.is_passed
            if is_failing and visit.container_id in starting and (visit.is_listed or visit.has_answered):
                self._tracks[visit] = VisitTrack()
        made = [track.standing.visit for track in self._tracks.values() if track.standing]
        self.is_waiting = len(made) < len(self._tracks)
        return made

    def _forget_faults_of_ended_change(self) -> None:
        """Drop the answers that have lost their excuse. They may be older than the change's last step."""
        stale = [key for key, t in self._tracks.items() if t.standing and t.standing.is_from_change]
        if stale and not self._repeater.is_locked():
            self._tracks = {key: track for key, track in self._tracks.items() if key not in stale}

    def _start_due_turns(self) -> None:
        now = self._repeater.clock()
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        due = [(visit, t) for visit, t in self._tracks.items() if t.due <= now and not t.thread.is_alive()]
        chosen = sorted(due, key=lambda pair: pair[1].due)[: MAX_TURNS - len(self._threads)]
        for visit, track in chosen:
            track.start_turn(visit, self._repeater)
            self._threads.append(track.thread)
        deadline = time.monotonic() + FIRST_ANSWER_SECONDS
        for track in (track for _, track in chosen if not track.standing):
            track.thread.join(max(0, deadline - time.monotonic()))
