"""How long a run lets containers take to stop."""

from __future__ import annotations

from typing import NamedTuple


class StopLimit(NamedTuple):
    """The user's time between a container's stop signal and its kill. A negative time has no end.

    - ``seconds``: for all containers, in place of their own.
    - ``data_seconds``: without ``seconds``, the least for containers with data.
    """

    seconds: int | None = None
    data_seconds: int = 0


OWN_GRACE_PERIODS = StopLimit()
"""Each container has its `stop_grace_period`."""
