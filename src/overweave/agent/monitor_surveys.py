"""The host's latest survey, which the monitor's rounds share with its answers to other monitors."""

from __future__ import annotations

import subprocess
import threading
import time

from .records import Listing
from .survey import EngineError, Survey, Surveyor

SYSTEMD_SECONDS = 2


class Surveys:
    def __init__(self, host: str) -> None:
        self._surveyor, self._lock = Surveyor(host), threading.Lock()
        self._latest, self._problem, self._time = Survey(), "", float("-inf")

    def get(self, seconds: float) -> tuple[Survey, str]:
        """One of at most this age, and why the engine gave none; "" if it did."""
        with self._lock:
            if time.monotonic() - self._time > seconds:
                try:
                    _leave_a_stopped_engine_alone()
                    self._latest, self._problem = self._surveyor.survey(), ""
                except EngineError as e:
                    self._latest, self._problem = Survey(), str(e)
                self._time = time.monotonic()
            return self._latest, self._problem

    def listing(self, seconds: float) -> Listing | None:
        survey, problem = self.get(seconds)
        return None if problem else survey.listing


def _leave_a_stopped_engine_alone() -> None:
    """A request at docker.socket would start the engine that an operator has stopped, or is stopping. Raises
    `EngineError` then."""
    words = ("systemctl", "is-active", "docker.socket", "docker.service")
    try:
        ended = subprocess.run(words, capture_output=True, text=True, timeout=SYSTEMD_SECONDS, check=False)
        socket, service = ended.stdout.split()
    except (OSError, ValueError, subprocess.TimeoutExpired):
        return
    if socket == "active" and service in ("activating", "deactivating", "inactive", "failed"):
        raise EngineError(f"the engine does not run: docker.service is {service}")
