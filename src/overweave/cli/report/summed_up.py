"""Keeps the reports of large fleets short. --verbose shows everything."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from typing import TypeVar

from rich.text import Text

from overweave.cli.options import LOUDNESS, Loudness
from overweave.core.wording import listed_first

T = TypeVar("T")
MOST = 30
"""The most rows, findings or names in one place."""
SENTENCE = 1000
"""The most characters of what a finding saw."""
FOLDED = 200
"""The most characters of folded names."""
MOST_DIGITS = 9
"""A longer number is part of the name, such as a serial number, and is not for counting."""
NONE = -1
"""The width of the number if the name has none."""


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


def nodeset(names: Iterable[str]) -> str:
    """Folds names that differ only in their last number, as ClusterShell and Slurm do: ``host[1-3,7]``. The
    others stay, in their order."""
    parted = [_parted(name) for name in names]
    # If one number has a leading zero, all numbers of its length are padded: 08, 09, 10.
    padded = {(a, b, len(n)) for a, n, b in parted if n.startswith("0") and len(n) > 1}
    groups: dict[tuple[str, str, int], list[int]] = {}
    for before, number, after in parted:
        width = len(number) if (before, after, len(number)) in padded else 0
        numbers = groups.setdefault((before, after, width if number else NONE), [])
        if number:
            numbers.append(int(number))
    return ", ".join(_folded(*key, numbers) for key, numbers in groups.items())


def _parted(name: str) -> tuple[str, str, str]:
    """The text before the last number, the number, and the text after it."""
    match = re.fullmatch(rf"(.*?)(\d{{1,{MOST_DIGITS}}})(\D*)", name, re.A | re.S)
    return (match[1], match[2], match[3]) if match else (name, "", "")


def _folded(before: str, after: str, width: int, numbers: list[int]) -> str:
    if width == NONE:
        return before
    ranges = [f"{a:0{width}}" + (f"-{b:0{width}}" if b > a else "") for a, b in _ranges(numbers)]
    if len(ranges) == 1 and "-" not in ranges[0]:
        return f"{before}{ranges[0]}{after}"
    return f"{before}[{','.join(ranges)}]{after}"


def _ranges(numbers: Iterable[int]) -> Iterator[tuple[int, int]]:
    # Consecutive numbers are equally far from their places in the list.
    for _, run in groupby(enumerate(sorted(set(numbers))), key=lambda at: at[1] - at[0]):
        consecutive = [number for _, number in run]
        yield consecutive[0], consecutive[-1]
