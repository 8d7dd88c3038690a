"""The terminal's last lines, which show what a task is doing until anything else is printed."""

from __future__ import annotations

import atexit
import contextlib
import sys
import threading
from collections.abc import Sequence
from functools import cache
from typing import Any, TextIO

from overweave.core.terminal_use import TERMINAL_IS_RESERVED

ERASE_LINE = "\r\x1b[K"
ERASE_LINE_ABOVE = "\x1b[A" + ERASE_LINE


class StatusLine:
    """Lines of stderr that are erased before any other output, also that of a runbook's `print`."""

    def __init__(self) -> None:
        self._stream, self._lock = sys.stderr, threading.RLock()
        self._erasure = self._final = ""
        sys.stdout, sys.stderr = _SharedStream(sys.stdout, self), _SharedStream(sys.stderr, self)
        atexit.register(self.end)

    def show(self, lines: Sequence[str], final: str = "") -> None:
        """Replace the lines by others that fit the terminal. `end` replaces those by the text ``final``."""
        with self._lock:
            if TERMINAL_IS_RESERVED.is_set():
                self._final = final
                return
            erasure = self._erasure or ERASE_LINE
            self._erasure, self._final = ERASE_LINE + ERASE_LINE_ABOVE * (len(lines) - 1), final
            self._write(erasure + "\n".join(lines))

    def refresh(self, lines: Sequence[str]) -> None:
        """Replace the lines, unless other output has erased them, or they stand for a text that stays."""
        with self._lock:
            if self._erasure and not self._final:
                self.show(lines)

    def keep_final(self) -> None:
        """End the lines if they stand for a text that stays."""
        with self._lock:
            if self._final:
                self.end()

    def end(self) -> None:
        with self._lock:
            ending, self._erasure, self._final = self._erasure + self._final, "", ""
            self._write(ending)

    def _write(self, text: str) -> None:
        # A terminal that has hung up must not stop a rollback.
        with contextlib.suppress(OSError, ValueError):
            if text:
                self._stream.write(text)
                self._stream.flush()


class _SharedStream:
    """A standard stream that ends the status line before it is written to."""

    def __init__(self, stream: TextIO, status: StatusLine) -> None:
        self._stream, self._status = stream, status

    def __getattr__(self, name: str) -> Any:
        if name in ("write", "writelines", "buffer", "fileno"):
            self._status.end()
        return getattr(self._stream, name)


get_status_line = cache(StatusLine)
