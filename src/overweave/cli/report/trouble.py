"""Ranks the hosts of a proof, for reports that have no room for all. Pure."""

from __future__ import annotations

from collections import Counter

from overweave.overlay.proof.matrix import Cell, Matrix

from .numbers import cells


class Trouble:
    """``kinds`` counts the cells. ``red`` and ``slow`` count each host's pairs in both directions; one that
    was not measured is red. ``worst`` are the hosts that have any, the worst first."""

    def __init__(self, result: Matrix) -> None:
        self.kinds, self.red, self.slow = Counter[Cell](), Counter[str](), Counter[str]()
        for source, target, cell in cells(result):
            self.kinds[cell] += 1
            if cell is not Cell.OK:
                (self.slow if cell is Cell.SLOW else self.red).update((source, target))
        troubled = (host for host in result.hosts if self.red[host] or self.slow[host])
        self.worst = sorted(troubled, key=lambda host: (-self.red[host], -self.slow[host]))
