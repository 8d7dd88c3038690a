"""The figures of a proof, and the ranking of its hosts, for all reports. Pure.

Numbers come from hosts, so one may be infinite or not a number at all, which reports can't express.
"""

from __future__ import annotations

import math
from collections import Counter
from itertools import permutations

from overweave.overlay.proof.matrix import Cell, Matrix, Pair


def finite(value: float | None) -> float | None:
    """The value, or None if it is missing, not a number, infinite or below zero."""
    return value if value is not None and math.isfinite(value) and value >= 0 else None


def milliseconds(value: float) -> str:
    """With two significant digits: ``0.31 ms``, ``1.7 ms``, ``40 ms``."""
    digits = 0 if value >= 10 else 1 if value >= 1 else 2
    return f"{value:.{digits}f} ms"


def percent(share: float) -> str:
    """A share from 0 to 1 in percent. It is never "0%" for some."""
    return "under 1%" if 0 < share < 0.01 else f"{share:.0%}"


def trip(pair: Pair) -> float | None:
    """The round trip on the overlay, in milliseconds."""
    return finite(pair.milliseconds)


def loss(pair: Pair) -> float | None:
    """The share of small packets that were lost on the overlay, from 0 to 1."""
    icmp = pair.checks.get("icmp")
    return finite(icmp.loss) if icmp else None


def label(cell: Cell) -> str:
    """A cell for people. Its value is for programs, and has to stay."""
    return "asymmetric" if cell is Cell.ONE_WAY else cell.value


def slowest(result: Matrix) -> Pair | None:
    return max((p for p in result.pairs if trip(p) is not None), key=lambda p: trip(p) or 0, default=None)


class Trouble:
    """``kinds`` counts the cells. ``red`` and ``slow`` count each host's pairs in both directions; one that
    was not measured is red. ``worst`` are the hosts that have any, the worst first."""

    def __init__(self, result: Matrix) -> None:
        self.kinds, self.red, self.slow = Counter[Cell](), Counter[str](), Counter[str]()
        for source, target in permutations(result.hosts, 2):
            cell = result.cell(source, target)
            self.kinds[cell] += 1
            if cell is not Cell.OK:
                (self.slow if cell is Cell.SLOW else self.red).update((source, target))
        troubled = (host for host in result.hosts if self.red[host] or self.slow[host])
        self.worst = sorted(troubled, key=lambda host: (-self.red[host], -self.slow[host]))
