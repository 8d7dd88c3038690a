"""Lets hosts join a swarm or a network as fast as the fleet takes them.

If many ask a swarm in the same moment, some get their container before their address, and wait 20 s for
nothing (swarmkit#2725). Engines with a store take the same free address, and all but one try again.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from overweave.core.protocols import Clock

AT_FIRST, FEWEST = 3, 2
QUICK_SECONDS, SLOW_SECONDS = 2.5, 5.0


class Window:
    """One more may work at once after each that was quick, and one fewer after each that was slow."""

    def __init__(self, clock: Clock, most: int) -> None:
        self.width = AT_FIRST
        self._clock, self._most = clock, most
        self._working = 0
        self._changed = threading.Condition()

    @contextmanager
    def turn(self) -> Iterator[None]:
        with self._changed:
            self._changed.wait_for(lambda: self._working < self.width)
            self._working += 1
        started = self._clock.monotonic()
        # If all fail, they must not wait for their time-outs two by two.
        change = 1
        try:
            yield
            seconds = self._clock.monotonic() - started
            change = (seconds < QUICK_SECONDS) - (seconds > SLOW_SECONDS)
        finally:
            with self._changed:
                self._working -= 1
                self.width = max(FEWEST, min(self.width + change, self._most))
                self._changed.notify_all()
