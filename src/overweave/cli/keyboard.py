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

KEY = re.compile(r"\x1b[\[O][\d;]*.|.", re.DOTALL)
NAMES = {"A": "up", "B": "down", "5~": "page up", "6~": "page down", "H": "home", "1~": "home"}
"""By what follows the first two characters of a key's escape sequence."""


@contextlib.contextmanager
def keyboard() -> Iterator[Callable[[float], list[str]]]:
    """A function that waits some seconds for keys. They are not echoed during the block."""
    if not sys.stdin.isatty():
        yield _no_keys
        return
    terminal = sys.stdin.fileno()
    before = termios.tcgetattr(terminal)

    def read(seconds: float) -> list[str]:
        if not select.select([terminal], [], [], seconds)[0]:
            return []
        # A terminal that was closed has no more to say, and the user has left.
        typed = os.read(terminal, 1024).decode(errors="replace") or "q"
        return [NAMES.get(key[2:], key) for key in KEY.findall(typed)]

    try:
        tty.setcbreak(terminal)
        # Ctrl-Z would leave the shell without a cursor, on a screen that still looks live.
        settings = termios.tcgetattr(terminal)
        settings[tty.CC][termios.VSUSP] = os.fpathconf(terminal, "PC_VDISABLE")
        termios.tcsetattr(terminal, termios.TCSANOW, settings)
        yield read
    finally:
        with contextlib.suppress(termios.error):
            termios.tcsetattr(terminal, termios.TCSAFLUSH, before)


def _no_keys(seconds: float) -> list[str]:
    time.sleep(seconds)
    return []
