"""The host's latest survey, which the monitor's rounds share with its answers to other monitors."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

from overweave.agent.check.survey import Survey
from overweave.agent.model.probe_messages import Listing
from overweave.agent.runtime.engine import EngineError

if TYPE_CHECKING:
    from collections.abc import Callable


class SurveyCache:
    """A thread-safe cache of the latest snapshot of the host's containers and network state."""

    def __init__(self, survey: Callable[[], Survey], clock: Callable[[], float] = time.monotonic) -> None:
        self._survey, self._clock, self._lock = survey, clock, threading.Lock()
        self._latest, self._problem, self._time = Survey(), "", float("-inf")

    def get(self, max_age_seconds: float) -> tuple[Survey, str]:
        """Return a snapshot of the host's containers, renewed if it is too old, and Docker's error, "" on
        success."""
        requested_at = self._clock()
        with self._lock:
            if requested_at - self._time > max_age_seconds:
                # Its age counts from its start: a busy engine takes seconds, in which containers stop.
                self._time = self._clock()
                try:
                    self._latest, self._problem = self._survey(), ""
                except EngineError as e:
                    # Those who have waited for an engine that hangs need not wait for it again.
                    self._latest, self._problem, self._time = Survey(), str(e), self._clock()
            return self._latest, self._problem

    def get_listing(self, max_age_seconds: float) -> Listing | None:
        """Return the host's container endpoints and published ports, renewed if too old, or None if Docker
        does not answer."""
        survey, problem = self.get(max_age_seconds)
        return None if problem else survey.listing
