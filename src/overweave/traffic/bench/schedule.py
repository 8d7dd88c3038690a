"""Which pairs are measured at the same time: no host is in two of them. Pure."""

from __future__ import annotations

from collections.abc import Sequence

Pair = tuple[str, str]
"""The host that sends, and the one that receives."""


def schedule_rounds(hosts: Sequence[str]) -> list[tuple[Pair, ...]]:
    """Schedule every pair once, in rounds of pairs without a common host, by the circle method of
    tournaments.

    There are as few rounds as possible: one less than there are hosts, or as many if their number is odd,
    since one host then sits out. A host sends about as often as it receives. The same hosts get the same
    rounds.
    """
    if len(hosts) < 2:
        return []
    seats: list[str | None] = [*hosts, *([None] if len(hosts) % 2 else [])]
    all_rounds = []
    for number in range(len(seats) - 1):
        rotated = [seats[0], *seats[1 + number :], *seats[1 : 1 + number]]
        pairs = []
        for index in range(len(rotated) // 2):
            first, second = rotated[index], rotated[-1 - index]
            if first is not None and second is not None:
                # The first seat does not turn, so it would always send.
                pairs.append((second, first) if index == 0 and number % 2 else (first, second))
        all_rounds.append(tuple(pairs))
    return all_rounds


def limit_rounds(
    all_rounds: Sequence[tuple[Pair, ...]], max_rounds: int
) -> tuple[list[tuple[Pair, ...]], list[Pair]]:
    """Return the first ``max_rounds`` rounds, and the pairs of all other rounds."""
    kept = list(all_rounds[:max_rounds])
    return kept, [pair for round_ in all_rounds[max_rounds:] for pair in round_]
