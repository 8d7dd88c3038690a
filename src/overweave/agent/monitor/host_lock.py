"""Tells whether a run is changing this host."""

from __future__ import annotations

import fcntl

from overweave.agent.model.labels import LOCK_PATH


def is_locked_for_change() -> bool:
    try:
        with open(LOCK_PATH, "rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as e:
        return isinstance(e, BlockingIOError)
    return False
