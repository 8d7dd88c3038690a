"""Stands for something that a host does not have. That is a value, while a host that can't be asked is an
error."""

from __future__ import annotations

from overweave.core.frozen import frozen


@frozen
class Absent:
    """A placeholder for something that a host does not have. ``why`` is the reason, in words that follow
    "there is none:" in a message."""

    why: str
