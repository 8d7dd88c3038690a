"""Single keys from a terminal."""

from __future__ import annotations

import contextlib
import os
import re
import select
import sys
import termios
import time
import tty
from collections.abc import Callable, Iterator

KEY_PATTERN = re.compile(r"\x1b[\[O][\d;]*.|.", re.DOTALL)
KEY_NAMES = {"A": "up", "B": "down", "5~": "page up", "6~": "page down", "H": "home", "1~": "home"}
"""The names of special keys, by what follows the first two characters of their escape sequence."""


@contextlib.contextmanager
def capture_keys() -> Iterator[Callable[[float], list[str]]]:
    """Yield a function that waits some seconds for keys and returns them. Keys are not echoed during the
    block."""
    if not sys.stdin.isatty():
        yield _wait_without_keys
        return
    terminal = sys.stdin.fileno()
    saved_settings = termios.tcgetattr(terminal)

    def read_keys(seconds: float) -> list[str]:
        """Wait up to ``seconds`` for key presses, and return the keys' names."""
        if not select.select([terminal], [], [], seconds)[0]:
            return []
        # A terminal that was closed has no more to say, and the user has left.
        typed = os.read(terminal, 1024).decode(errors="replace") or "q"
        return [KEY_NAMES.get(key[2:], key) for key in KEY_PATTERN.findall(typed)]

    try:
        tty.setcbreak(terminal)
        # Ctrl-Z would leave the shell without a cursor, on a screen that still looks live.
        settings = termios.tcgetattr(terminal)
        settings[tty.CC][termios.VSUSP] = os.fpathconf(terminal, "PC_VDISABLE")
        termios.tcsetattr(terminal, termios.TCSANOW, settings)
        yield read_keys
    finally:
        with contextlib.suppress(termios.error):
            termios.tcsetattr(terminal, termios.TCSAFLUSH, saved_settings)


def _wait_without_keys(seconds: float) -> list[str]:
    """Sleep and report no key presses; used when standard input is not a terminal."""
    time.sleep(seconds)
    return []
