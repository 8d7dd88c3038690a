"""Writes many names of hosts in few words, in the notation of ClusterShell and Slurm: ``host[1-3,7]``."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

MOST_DIGITS = 9
"""A longer number is part of the name, such as a serial number, and is not for counting."""
NONE = -1
"""The width of the number if the name has none."""


def nodeset(names: Iterable[str]) -> str:
    """Folds names that differ only in their last number. The others stay, in their order."""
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
