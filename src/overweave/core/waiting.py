"""The clock of a run, and the only loop that waits for a condition on hosts."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from .errors import DeadlineExceeded
from .parallel import CancelFlag
from .protocols import Clock


class SystemClock:
    """The real clock, whose pauses end with `Interrupted` when the run is cancelled."""

    def __init__(self, cancel: CancelFlag) -> None:
        self._cancel = cancel

    def monotonic(self) -> float:
        return time.monotonic()

    def pause(self, seconds: float) -> None:
        self._cancel.pause(seconds)


T = TypeVar("T")


def wait_until(
    condition: Callable[[], T | None],
    *,
    what: str,
    seconds: float,
    clock: Clock,
    host: str = "",
    hint: str = "",
    interval: float = 0.05,
    longest: float = 1.0,
) -> T:
    """Call ``condition`` until it returns something true, and return that.

    It is called at least once, and once more at the deadline. The pause between calls starts at ``interval``
    seconds and grows by half each time, up to ``longest``. So quick things take little time, and slow ones
    few round trips.

    Raises `DeadlineExceeded`, which says that ``what`` did not happen.
    """
    deadline = clock.monotonic() + seconds
    while True:
        if value := condition():
            return value
        seconds_left = deadline - clock.monotonic()
        if seconds_left <= 0:
            raise DeadlineExceeded(f"{what}: not within {seconds:g} s", host=host, hint=hint)
        clock.pause(min(interval, seconds_left))
        interval = min(interval * 1.5, longest)


def holds_within(seconds: float, condition: Callable[[], bool], clock: Clock, interval: float = 0.05) -> bool:
    """Poll ``condition`` as `wait_until` does, and return whether it became true in time."""
    try:
        return wait_until(condition, what="", seconds=seconds, clock=clock, interval=interval)
    except DeadlineExceeded:
        return False
