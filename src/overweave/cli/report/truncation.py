"""Keeps the reports of large fleets short. --verbose shows everything."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, groupby
from typing import TypeVar

from rich.text import Text

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.core.grouping import group_by_key
from overweave.core.wording import join_first_items

T = TypeVar("T")
MAX_ITEMS = 30
"""The maximum number of rows, findings or names in one place."""
MAX_SENTENCE_LENGTH = 1000
"""The maximum length of a finding's description."""
MAX_NODESET_LENGTH = 200
MAX_HOSTS_LENGTH = 45
"""With a project's and a service's name, this fills a row of 80 columns."""
MAX_CONTAINERS_LENGTH = 400
MAX_REMINDER_LENGTH = 120
"""For a question about containers that the plan above it has just named."""
MAX_DIGITS = 9
"""A longer number is part of the name, such as a serial number, and is not for counting."""
NO_NUMBER = -1
"""The width of the number if the name has none."""


def split_at_limit(items: Sequence[T], limit: int = MAX_ITEMS) -> tuple[Sequence[T], Sequence[T]]:
    """Return the items to show and the omitted rest. With --verbose, nothing is omitted."""
    return (items, ()) if VERBOSITY.get() is Verbosity.VERBOSE else (items[:limit], items[limit:])


def split_worst_first(
    rows: Sequence[T], health_key: Callable[[T], tuple[int, ...]]
) -> tuple[Sequence[T], Sequence[T]]:
    """Split rows into those to show and those to omit, keeping the least healthy, which have the lowest
    ``health_key``. If all fit, their order is unchanged."""
    return split_at_limit(sorted(rows, key=health_key) if split_at_limit(rows)[1] else rows)


def join_truncated(items: Sequence[str], separator: str = ", ") -> str:
    """Join the first items and count the rest, as in ``a, b and 3 more``. With --verbose, join all."""
    return join_first_items(items, len(split_at_limit(items)[0]), separator)


def format_host_ranges(hosts: Sequence[str]) -> str:
    """Fold host names into ranges such as ``host[1-900]``. If the result is too long, name only the first
    hosts."""
    all_ranges = format_nodeset(hosts)
    shown, omitted = split_at_limit(hosts)
    return (
        f"{format_nodeset(shown)} and {len(omitted)} more"
        if omitted and len(all_ranges) > MAX_NODESET_LENGTH
        else all_ranges
    )


def format_host_names(hosts: Sequence[str]) -> str:
    """List the hosts by name, or as ranges if there are too many."""
    return format_host_ranges(hosts) if split_at_limit(hosts)[1] else ", ".join(hosts)


def summarize_hosts(hosts: Sequence[str], max_length: int = MAX_NODESET_LENGTH) -> str:
    """Name the hosts one by one, or else as ranges, or else as many as fit ``max_length``, but at least
    one."""
    for text in (", ".join(hosts), format_nodeset(hosts)):
        if len(text) <= max_length:
            return text
    return join_first_items(hosts, _count_fitting(hosts, max_length))


def summarize_containers(
    containers: Iterable[tuple[str, str]], max_length: int = MAX_CONTAINERS_LENGTH
) -> str:
    """Describe pairs of a container's name and its host in a few lines. Each name appears once."""
    names = group_by_key((tuple(hosts), name) for name, hosts in group_by_key(containers).items())
    parts = [
        f"{join_first_items(group, _count_fitting(group, max_length // 2))} on "
        f"{summarize_hosts(hosts, MAX_HOSTS_LENGTH)}"
        for hosts, group in names.items()
    ]
    fitting = _count_fitting(parts, max_length)
    omitted = sum(len(hosts) * len(group) for hosts, group in [*names.items()][fitting:])
    return "; ".join(parts[:fitting]) + (f"; and {omitted} more (--verbose shows all)" if omitted else "")


def _count_fitting(items: Sequence[str], max_length: int) -> int:
    """Return how many of the first items fit a list of ``max_length``, but at least one."""
    return max(1, sum(length <= max_length for length in accumulate(len(item) + 2 for item in items)))


def elide_middle(sentence: str) -> str:
    """Cut the middle out of a very long sentence.

    A sentence may name every host or every pair, and its end often says what is wrong with them.
    """
    if not split_at_limit(sentence, MAX_SENTENCE_LENGTH)[1]:
        return sentence
    begin, end = (
        sentence[: MAX_SENTENCE_LENGTH // 3].rpartition(" ")[0],
        sentence[-MAX_SENTENCE_LENGTH // 3 :].partition(" ")[2],
    )
    return f"{begin} … (--verbose shows all) … {end}"


def render_omitted_count(count: int, noun: str) -> Iterator[Text]:
    """Yield a line that says how many more items --verbose would show, if any."""
    if count:
        yield Text(f"… and {count} more {noun}; --verbose shows all")


def render_json_only_count(count: int, noun: str = "more", indent: str = "") -> Iterator[Text]:
    """Yield a line that says how many more items are only in --json, if any. Even --verbose does not show
    these."""
    if count > 0:
        yield Text(f"{indent}… and {count} {noun}; all are in --json")


def format_nodeset(names: Iterable[str]) -> str:
    """Folds names that differ only in their last number, as ClusterShell and Slurm do: ``host[1-3,7]``. The
    others stay, in their order."""
    split_names = [_split_at_last_number(name) for name in names]
    # If one number has a leading zero, all numbers of its length are padded: 08, 09, 10.
    padded = {(a, b, len(n)) for a, n, b in split_names if n.startswith("0") and len(n) > 1}
    groups: dict[tuple[str, str, int], list[int]] = {}
    for prefix, number, suffix in split_names:
        width = len(number) if (prefix, suffix, len(number)) in padded else 0
        numbers = groups.setdefault((prefix, suffix, width if number else NO_NUMBER), [])
        if number:
            numbers.append(int(number))
    return ", ".join(_format_name_group(*key, numbers) for key, numbers in groups.items())


def _split_at_last_number(name: str) -> tuple[str, str, str]:
    """Return the text before the name's last number, the number, and the text after it."""
    match = re.fullmatch(rf"(.*?)(\d{{1,{MAX_DIGITS}}})(\D*)", name, re.A | re.S)
    return (match[1], match[2], match[3]) if match else (name, "", "")


def _format_name_group(prefix: str, suffix: str, width: int, numbers: list[int]) -> str:
    """Fold names with one prefix and suffix into a form like ``host[1-3,7]``, padding numbers to ``width``
    digits."""
    if width == NO_NUMBER:
        return prefix
    ranges = [
        f"{a:0{width}}" + (f"-{b:0{width}}" if b > a else "") for a, b in _find_consecutive_ranges(numbers)
    ]
    if len(ranges) == 1 and "-" not in ranges[0]:
        return f"{prefix}{ranges[0]}{suffix}"
    return f"{prefix}[{','.join(ranges)}]{suffix}"


def _find_consecutive_ranges(numbers: Iterable[int]) -> Iterator[tuple[int, int]]:
    # Consecutive numbers are equally far from their places in the list.
    for _, run in groupby(enumerate(sorted(set(numbers))), key=lambda indexed: indexed[1] - indexed[0]):
        consecutive = [number for _, number in run]
        yield consecutive[0], consecutive[-1]
