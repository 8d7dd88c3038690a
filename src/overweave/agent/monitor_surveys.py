"""The host's latest survey, which the monitor's rounds share with its answers to other monitors."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

from .engine import EngineError
from .records import Listing
from .survey import Survey

if TYPE_CHECKING:
    from collections.abc import Callable


class Surveys:
    def __init__(self, survey: Callable[[], Survey], clock: Callable[[], float] = time.monotonic) -> None:
        self._survey, self._clock, self._lock = survey, clock, threading.Lock()
        self._latest, self._problem, self._time = Survey(), "", float("-inf")

    def get(self, seconds: float) -> tuple[Survey, str]:
        """One of at most this age, and why the engine gave none; "" if it did."""
        asked = self._clock()
        with self._lock:
            if asked - self._time > seconds:
                # Its age counts from its start: a busy engine takes seconds, in which containers stop.
                self._time = self._clock()
                try:
                    self._latest, self._problem = self._survey(), ""
                except EngineError as e:
                    # Those who have waited for an engine that hangs need not wait for it again.
                    self._latest, self._problem, self._time = Survey(), str(e), self._clock()
            return self._latest, self._problem

    def listing(self, seconds: float) -> Listing | None:
        survey, problem = self.get(seconds)
        return None if problem else survey.listing
