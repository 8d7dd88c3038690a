"""Counts and lists in messages, and lists in options. Pure."""

from __future__ import annotations

import time
from collections.abc import Sequence


def format_count(count: int, noun: str) -> str:
    """Return a count with its noun, as in ``1 host`` or ``2 hosts``."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def format_size(size: int | None) -> str:
    """Return a number of bytes with its unit; "-" for an unknown one."""
    if size is None:
        return "-"
    for unit, factor in (("TB", 1 << 40), ("GB", 1 << 30), ("MB", 1 << 20)):
        if size >= factor:
            return f"{size / factor:.1f} {unit}"
    return f"{size >> 10} kB"


def format_time(seconds: float) -> str:
    """Return a time since the epoch, to the minute."""
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))


def join_first_items(items: Sequence[str], limit: int, separator: str = ", ") -> str:
    """Join the first ``limit`` items and count the rest, as in ``a, b and 3 more``."""
    return separator.join(items[:limit]) + (f" and {len(items) - limit} more" if len(items) > limit else "")


def split_comma_list(*texts: str) -> list[str]:
    """Return the words between the commas of an option's values."""
    return [word.strip() for text in texts for word in text.split(",") if word.strip()]


def format_sources(containers: int, anchors: int) -> str:
    """Return who has sent probes, as in "2 containers and 3 anchors"."""
    counts = ((containers, "container"), (anchors, "anchor"))
    return " and ".join(format_count(*count) for count in counts if count[0]) or "0 containers"
