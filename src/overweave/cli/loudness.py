"""How much a run prints, as --quiet and --verbose say."""

from __future__ import annotations

from contextvars import ContextVar
from enum import Enum


class Loudness(Enum):
    """How much a run prints besides its result and its errors."""

    QUIET = 0
    PROGRESS = 1
    VERBOSE = 2


LOUDNESS = ContextVar("LOUDNESS", default=Loudness.PROGRESS)
