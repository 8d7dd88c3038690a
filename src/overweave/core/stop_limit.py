"""How long a run lets containers take to stop."""

from __future__ import annotations

from typing import NamedTuple


class StopLimit(NamedTuple):
    """The user's time between a container's stop signal and its kill. A negative time has no end.

    - ``seconds``: for all containers, in place of their own.
    - ``least_seconds``: without ``seconds``, the least for those that have data, or act on the signal.
    """

    seconds: int | None = None
    least_seconds: int = 0


OWN_GRACE_PERIODS = StopLimit()
"""Each container has its `stop_grace_period`."""
