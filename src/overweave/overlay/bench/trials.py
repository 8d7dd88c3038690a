"""Whether a setting helps beyond noise, from measurements with and without it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from statistics import median

from overweave.core.frozen import frozen

from .figures import OVERLAY, RATES, Measured
from .schedule import Pair

TURNS = (False, True, True, False) * 3
"""Whether the setting is on. In this order, a load that rises or falls favours neither side."""
GAIN, LOSS = 1.1, 0.95
"""Ratios of medians that matter."""


@frozen
class Comparison:
    """One of `RATES` in one direction, at each turn. A measurement that failed is 0."""

    pair: Pair
    figure: str
    off: tuple[float, ...]
    on: tuple[float, ...]

    @property
    def ratio(self) -> float:
        return median(self.on) / median(self.off) if all(self.off) else 0.0

    @property
    def helps(self) -> bool:
        """Independent noise puts six turns above six others once in 924 times."""
        return self.ratio >= GAIN and min(self.on) > max(self.off)

    @property
    def harms(self) -> bool:
        """Needs less evidence than a gain: in doubt, a host stays as it is."""
        worse = [on < off for on in self.on for off in self.off]
        return not all(self.on) or (self.ratio <= LOSS and sum(worse) >= 0.9 * len(worse))


@frozen
class Trial:
    """``commands`` were tried, by host. ``error`` is what a host printed that refused its command."""

    kind: str
    commands: Mapping[str, str]
    comparisons: tuple[Comparison, ...] = ()
    error: str = ""

    @property
    def kept(self) -> tuple[str, ...]:
        """The hosts for which something got better, and nothing worse."""
        helped = {host for one in self.comparisons if one.helps for host in one.pair}
        harmed = {host for one in self.comparisons if one.harms for host in one.pair}
        return tuple(host for host in self.commands if host in helped and host not in harmed)


def trial_rounds(hosts: Sequence[str], changed: Collection[str]) -> list[tuple[Pair, ...]]:
    """Each changed host sends to a partner, and receives from it."""
    couples = list(zip(hosts[::2], hosts[1::2], strict=False))
    odd = [(hosts[-1], hosts[0])] if len(hosts) % 2 and hosts[-1] in changed else []
    there = [[(a, b) for a, b in couples if a in changed or b in changed], odd]
    return [round_ for pairs in there if pairs for round_ in (tuple(pairs), tuple((b, a) for a, b in pairs))]


def compare(turns: Sequence[Sequence[Measured]]) -> tuple[Comparison, ...]:
    values: dict[tuple[Pair, str], tuple[list[float], list[float]]] = {}
    for is_on, pairs in zip(TURNS, turns, strict=True):
        for pair in pairs:
            for figure in RATES:
                sides = values.setdefault(((pair.source, pair.target), figure), ([], []))
                sides[is_on].append(pair.planes[OVERLAY].figure(figure) or 0.0)
    return tuple(Comparison(*key, tuple(off), tuple(on)) for key, (off, on) in values.items())
