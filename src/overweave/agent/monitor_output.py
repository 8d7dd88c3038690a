"""Keeps the monitor's verdict, and publishes it: to the journal, for `fab watch`, and for node_exporter."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from typing import TYPE_CHECKING

from .monitor_state import HANGS, STALE_SECONDS, STOPPED, WARNING, State, changes, metrics
from .records import Result, encode

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

HOLD_SECONDS = 20
"""So long after its start or its last failure, a suspect keeps a monitor from turning healthy."""


class Output:
    """It is timed by a monotonic ``clock``. The time of day may jump, so that only dates the rounds."""

    def __init__(
        self, host: str, state_file: str, textfile: str, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """A file that is "" is not written."""
        self.state = State(host)
        self._state_file, self._textfile, self._clock = state_file, textfile, clock
        self._last_round = self._last_red = clock()
        self._lock = threading.Lock()
        self._unwritten: set[str] = set()

    def start(self) -> None:
        with self._lock:
            self._publish(self.state)

    def end_round(
        self, results: Sequence[Result], containers: int, date: float, seconds: float, pool_use: float = 0.0
    ) -> None:
        with self._lock:
            self._last_round = now = self._clock()
            holding = now - self._last_red < HOLD_SECONDS
            state = self.state.after(results, containers, date, seconds, holding=holding)
            self._publish(state._replace(pool_use=pool_use))
            if self.state.failed:
                self._last_red = now

    def notice_a_hang(self) -> None:
        """Call it often, from another thread than the one that measures."""
        with self._lock:
            if self._clock() - self._last_round > STALE_SECONDS and self.state.why not in (HANGS, STOPPED):
                self._publish(self.state._replace(why=HANGS))

    def stop(self) -> None:
        with self._lock:
            self._publish(self.state._replace(why=STOPPED))

    def _publish(self, state: State) -> None:
        for line in changes(self.state, state):
            print(line, flush=True)
        self.state = state
        if self._state_file:
            self._write(self._state_file, encode(state))
        if self._textfile:
            self._write(self._textfile, metrics(state))

    def _write(self, path: str, text: str) -> None:
        """At once, for those who read it. The folder may belong to node_exporter, so no link is followed."""
        new = f"{path}.new"
        try:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(new)
            with open(new, "x", encoding="utf-8") as file:
                os.fchmod(file.fileno(), 0o644)
                file.write(text)
            os.replace(new, path)
            self._unwritten.discard(path)
        except OSError as e:
            if path not in self._unwritten:
                print(f"{WARNING}can't write {path}: {e.strerror}", flush=True)
            self._unwritten.add(path)
            # On a full disk, an old verdict would stay.
            with contextlib.suppress(OSError):
                os.unlink(path)
