"""Keeps the live lines of progress away from the terminal while a login talks to the user there."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

TERMINAL_IS_RESERVED = threading.Event()


@contextmanager
def reserve_terminal() -> Iterator[None]:
    """Erase the live lines, and show none during the block, since they would erase a prompt."""
    TERMINAL_IS_RESERVED.set()
    try:
        # Any output ends the live lines.
        sys.stderr.write("")
        yield
    finally:
        TERMINAL_IS_RESERVED.clear()
