"""Counts and lists in messages, and lists in options. Pure."""

from __future__ import annotations

from collections.abc import Sequence


def counted(count: int, noun: str) -> str:
    """``1 host``, ``2 hosts``."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def listed_first(words: Sequence[str], most: int, between: str = ", ") -> str:
    """``a, b and 3 more``."""
    return between.join(words[:most]) + (f" and {len(words) - most} more" if len(words) > most else "")


def comma_list(*texts: str) -> list[str]:
    """The words between the commas of an option's values."""
    return [word.strip() for text in texts for word in text.split(",") if word.strip()]
