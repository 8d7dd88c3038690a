"""Groups items by a key, or by the members that they share."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")


def group_by_key(pairs: Iterable[tuple[K, V]]) -> dict[K, list[V]]:
    """Collect the values of each key. Keys and values keep their order."""
    groups: dict[K, list[V]] = {}
    for key, value in pairs:
        groups.setdefault(key, []).append(value)
    return groups


def join_groups(groups: Iterable[Iterable[V]]) -> list[set[V]]:
    """Return the groups, with those that have a member in common made one."""
    joined: list[set[V]] = []
    for group in map(set, groups):
        touching = [other for other in joined if other & group]
        joined = [*(other for other in joined if other not in touching), group.union(*touching)]
    return joined
