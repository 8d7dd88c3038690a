"""Keeps the reports of large fleets short. --verbose shows everything."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from rich.text import Text

from overweave.cli.loudness import LOUDNESS, Loudness
from overweave.core.wording import listed_first

from .nodeset import nodeset

T = TypeVar("T")
MOST = 30
"""The most rows, findings or names in one place."""
SENTENCE = 1000
"""The most characters of what a finding saw."""
FOLDED = 200
"""The most characters of folded names."""


def split(items: Sequence[T], most: int = MOST) -> tuple[Sequence[T], Sequence[T]]:
    """Those that are shown, and the rest."""
    return (items, ()) if LOUDNESS.get() is Loudness.VERBOSE else (items[:most], items[most:])


def worst_first(rows: Sequence[T], health: Callable[[T], tuple[int, ...]]) -> tuple[Sequence[T], Sequence[T]]:
    """As `split`. The rows keep their order if all are shown."""
    return split(sorted(rows, key=health) if split(rows)[1] else rows)


def listed(words: Sequence[str], between: str = ", ") -> str:
    return listed_first(words, len(split(words)[0]), between)


def folded(hosts: Sequence[str]) -> str:
    """``host[1-900]``; only the first names if they don't fold that well."""
    whole = nodeset(hosts)
    shown, left = split(hosts)
    return f"{nodeset(shown)} and {len(left)} more" if left and len(whole) > FOLDED else whole


def named(hosts: Sequence[str]) -> str:
    """Each host by its name, unless there are too many."""
    return folded(hosts) if split(hosts)[1] else ", ".join(hosts)


def shortened(sentence: str) -> str:
    """A sentence may name every host, or every pair. Its end often says what is wrong with them."""
    if not split(sentence, SENTENCE)[1]:
        return sentence
    begin, end = sentence[: SENTENCE // 3].rpartition(" ")[0], sentence[-SENTENCE // 3 :].partition(" ")[2]
    return f"{begin} … (--verbose shows all) … {end}"


def more(count: int, what: str) -> Iterator[Text]:
    """The line that replaces the rest, if there is one."""
    if count:
        yield Text(f"… and {count} more {what}; --verbose shows all")


def in_json(count: int, what: str = "more", indent: str = "") -> Iterator[Text]:
    """The line for a rest that even --verbose does not show."""
    if count > 0:
        yield Text(f"{indent}… and {count} {what}; all are in --json")
