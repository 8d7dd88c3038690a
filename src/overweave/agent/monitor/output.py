"""Keeps the monitor's verdict, and publishes it: to the journal, for `fab watch`, and for node_exporter."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from typing import TYPE_CHECKING

from overweave.agent.model.record_json import encode_json_word
from overweave.agent.model.records import Result

from .state import (
    HANGS,
    STALE_SECONDS,
    STARTING,
    STOPPED,
    WARNING,
    HostFigures,
    MonitorState,
    format_monitor_metrics,
    format_state_changes,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

NO_FIGURES = HostFigures()
HOLD_SECONDS = 20
"""So long after its start or its last failure, a suspect keeps a monitor from turning healthy."""


class VerdictPublisher:
    """Holds the monitor's health state, and publishes each change to the journal, the state file and the
    metrics file.

    Timeouts use the monotonic ``clock``. Wall-clock time may jump, so it is used only for timestamps.
    """

    def __init__(
        self, host: str, state_file: str, textfile: str, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Set where the state goes: as JSON to ``state_file``, and as metrics to ``textfile``. An empty path
        turns that output off."""
        self.state = MonitorState(host)
        self._state_file, self._textfile, self._clock = state_file, textfile, clock
        self._last_round = self._last_red = clock()
        self._lock = threading.Lock()
        self._unwritten: set[str] = set()

    def start(self) -> None:
        """Write the monitor's initial "starting" state to the state and metrics files."""
        with self._lock:
            self._publish(self.state)

    def end_round(
        self,
        results: Sequence[Result],
        containers: int,
        date: float,
        seconds: float,
        figures: HostFigures = NO_FIGURES,
        *,
        is_waiting: bool = False,
    ) -> None:
        """Update the monitor's state with the results of a round of probes, and write it out.

        ``date`` is when the round ended, and ``seconds`` its duration. A monitor that has just started
        gives no verdict while it ``is_waiting`` for a site's first answer.
        """
        with self._lock:
            self._last_round = now = self._clock()
            if is_waiting and self.state.why == STARTING:
                self._last_red = now
            holding = now - self._last_red < HOLD_SECONDS
            state = self.state.apply_round(results, containers, date, seconds, holding=holding)
            self._publish(state.add_figures(figures))
            if self.state.failed:
                self._last_red = now

    def report_if_hung(self) -> None:
        """Publish that the monitor hangs if no round has finished in time. Call this often, from a thread
        that does not measure."""
        with self._lock:
            if self._clock() - self._last_round > STALE_SECONDS and self.state.why not in (HANGS, STOPPED):
                self._publish(self.state._replace(why=HANGS))

    def stop(self) -> None:
        """Publish that the monitor is stopped."""
        with self._lock:
            self._publish(self.state._replace(why=STOPPED))

    def _publish(self, state: MonitorState) -> None:
        """Make ``state`` current, log what changed, and rewrite the state and metrics files."""
        for line in format_state_changes(self.state, state):
            print(line, flush=True)
        self.state = state
        if self._state_file:
            self._write_atomically(self._state_file, encode_json_word(state))
        if self._textfile:
            self._write_atomically(self._textfile, format_monitor_metrics(state))

    def _write_atomically(self, path: str, text: str) -> None:
        """Replace a file atomically, or remove the outdated file if that fails.

        Symlinks are not followed, because the folder may belong to node_exporter's user.
        """
        temporary_path = f"{path}.new"
        try:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(temporary_path)
            with open(temporary_path, "x", encoding="utf-8") as file:
                os.fchmod(file.fileno(), 0o644)
                file.write(text)
            os.replace(temporary_path, path)
            self._unwritten.discard(path)
        except OSError as e:
            if path not in self._unwritten:
                print(f"{WARNING}can't write {path}: {e.strerror}", flush=True)
            self._unwritten.add(path)
            # On a full disk, an old verdict would stay.
            with contextlib.suppress(OSError):
                os.unlink(path)
