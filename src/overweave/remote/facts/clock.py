"""Compares a host's clock with this machine's steady clock."""

from __future__ import annotations

import re

from overweave.core.command import query
from overweave.core.frozen import frozen

from .question import output_of

QUESTION = output_of(query("date", "+%s.%N"))


@frozen
class Reading:
    """``ahead`` is the host's clock minus this machine's steady one, in seconds. The steady clock starts at
    any value, so only the difference of two readings has a meaning. A reading may be wrong by ``give``
    seconds either way."""

    ahead: float
    give: float


def parse_clock(date: str, asked: float, answered: float) -> Reading | None:
    """``asked`` and ``answered`` are moments of the steady clock. None if ``date`` is no time."""
    # Not every `date` knows nanoseconds.
    if not (seconds := re.match(r"[0-9]{1,12}(\.[0-9]{1,9})?(?![0-9])", date, re.ASCII)):
        return None
    return Reading(float(seconds[0]) - (asked + answered) / 2, (answered - asked) / 2)
