"""Reads Compose's -t, --timeout and --wait-timeout, which share our one --timeout."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence

from overweave.core.errors import UsageError
from overweave.core.stop_limit import StopLimit

STOP_FLAG, OWN_FLAG, WAIT_FLAG = "-t", "--timeout", "--wait-timeout"
TIME_FLAGS = {
    "up": (STOP_FLAG, OWN_FLAG, WAIT_FLAG),
    "restart": (STOP_FLAG, OWN_FLAG),
    "start": (OWN_FLAG, WAIT_FLAG),
    **dict.fromkeys(("stop", "down"), (STOP_FLAG, OWN_FLAG)),
}
WAITING_TASKS = ("up", "restart", "start")
"""Their --timeout is the wait for health checks."""


def take_stop_limit(words: Sequence[str]) -> tuple[list[str], StopLimit]:
    """Return a task's words without the time that containers have to stop, and that time. The flags must be
    joined to their values by =. Raises `UsageError`.

    Whoever types --timeout may mean the wait or the stop. So that is also the least time to stop.
    """
    task, kept, times = words[0], [], {}
    for word in words:
        flag, _, value = word.partition("=")
        if flag in TIME_FLAGS.get(task, ()):
            times[flag] = value
        else:
            kept.append(word)
    if OWN_FLAG in times and (task not in WAITING_TASKS or WAIT_FLAG in times):
        times.setdefault(STOP_FLAG, times.pop(OWN_FLAG))
    # To Compose, a --wait-timeout of 0 is none.
    if WAIT_FLAG in times and _read_seconds(times[WAIT_FLAG], WAIT_FLAG):
        kept.append(f"{OWN_FLAG}={times[WAIT_FLAG]}")
    least = _read_seconds(times[OWN_FLAG], OWN_FLAG) if OWN_FLAG in times else 0
    if OWN_FLAG in times and least >= 0:
        kept.append(f"{OWN_FLAG}={times[OWN_FLAG]}")
    seconds = _read_seconds(times[STOP_FLAG], STOP_FLAG) if STOP_FLAG in times else None
    return kept, StopLimit(seconds, least if STOP_FLAG in TIME_FLAGS.get(task, ()) else 0)


def _read_seconds(value: str, flag: str) -> int:
    if not re.fullmatch(r"-?(?:\d*\.)?\d+", value):
        problem = f"{flag}: '{value}' is not a number" if value else f"{flag} needs a value"
        raise UsageError(problem, hint=f"give seconds, as in `{flag} 60`")
    return math.ceil(float(value))
