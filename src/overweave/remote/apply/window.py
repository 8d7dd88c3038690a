"""Lets hosts join a swarm or a network as fast as the fleet takes them.

If many ask a swarm in the same moment, some get their container before their address, and wait 20 s for
nothing (swarmkit#2725). Engines with a store take the same free address, and all but one try again.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from overweave.core.protocols import Clock

INITIAL_WIDTH, MIN_WIDTH = 3, 2
QUICK_SECONDS, SLOW_SECONDS = 2.5, 5.0
"""An engine gives up on a join after 20 s. Twice these limits come close to that on 100 busy hosts, and save
no time."""


class ConcurrencyWindow:
    """An adaptive limit on how many hosts work at once. It grows by one after each quick host, and shrinks by
    one after each slow one."""

    def __init__(self, clock: Clock, max_width: int) -> None:
        self.width = INITIAL_WIDTH
        self._clock, self._most = clock, max_width
        self._working = 0
        self._changed = threading.Condition()

    @contextmanager
    def acquire_slot(self) -> Iterator[None]:
        """Wait for a free slot, run the block, and adapt the limit to how long it took."""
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
                self.width = max(MIN_WIDTH, min(self.width + change, self._most))
                self._changed.notify_all()
