"""The host's latest survey, which the monitor's rounds share with its answers to other monitors."""

from __future__ import annotations

import threading
import time

from .engine import EngineError
from .records import Listing
from .survey import Survey, Surveyor


class Surveys:
    def __init__(self, host: str) -> None:
        self._surveyor, self._lock = Surveyor(host), threading.Lock()
        self._latest, self._problem, self._time = Survey(), "", float("-inf")

    def get(self, seconds: float) -> tuple[Survey, str]:
        """One of at most this age, and why the engine gave none; "" if it did."""
        with self._lock:
            if time.monotonic() - self._time > seconds:
                try:
                    self._latest, self._problem = self._surveyor.survey(), ""
                except EngineError as e:
                    self._latest, self._problem = Survey(), str(e)
                self._time = time.monotonic()
            return self._latest, self._problem

    def listing(self, seconds: float) -> Listing | None:
        survey, problem = self.get(seconds)
        return None if problem else survey.listing
