"""Whether a setting helps beyond noise, from measurements with and without it. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import cycle
from statistics import median

from overweave.core.frozen import frozen

from .figures import OVERLAY, RATE_MEASURES, MeasuredPair
from .schedule import Pair

TURNS = (False, True, True, False) * 3
"""Whether the setting is on in each turn. In this order, a load that rises or falls favours neither side."""
GAIN_RATIO, LOSS_RATIO = 1.1, 0.95
"""Ratios of medians that matter."""


@frozen
class RateComparison:
    """One benchmark rate between two hosts, measured repeatedly with and without an interface setting.

    A failed measurement counts as 0.

    - ``figure``: which rate was measured, one of `RATE_MEASURES`.
    - ``off``: the rates without the setting.
    - ``on``: the rates with the setting.
    """

    pair: Pair
    figure: str
    off: tuple[float, ...]
    on: tuple[float, ...]

    @property
    def ratio(self) -> float:
        """The median with the setting divided by the median without it; 0 if a measurement without it
        failed."""
        return median(self.on) / median(self.off) if all(self.off) else 0.0

    @property
    def helps(self) -> bool:
        """Whether the setting raises the median rate by at least the factor `GAIN_RATIO`, and every
        measurement with the setting beats every one without.

        With six measurements on each side, random noise meets the second condition only once in 924 times.
        """
        return self.ratio >= GAIN_RATIO and min(self.on) > max(self.off)

    @property
    def harms(self) -> bool:
        """Whether the setting lowers the rate or makes a measurement fail. This needs less evidence than a
        gain: in doubt, a host stays as it is."""
        worse = [on < off for on in self.on for off in self.off]
        return not all(self.on) or (self.ratio <= LOSS_RATIO and sum(worse) >= 0.9 * len(worse))


@frozen
class Trial:
    """The result of trying whether one kind of interface setting makes the network faster.

    - ``commands``: the command that was tried, by host.
    - ``comparisons``: the benchmark rates with and without the setting.
    - ``error``: the output of a host that refused its command; empty if none did.
    """

    kind: str
    commands: Mapping[str, str]
    comparisons: tuple[RateComparison, ...] = ()
    error: str = ""

    @property
    def kept(self) -> tuple[str, ...]:
        """The hosts that should keep the setting: it improved one of their rates, and worsened none."""
        improved = self.helped - self.harmed
        return tuple(host for host in self.commands if host in improved)

    @property
    def helped(self) -> set[str]:
        """The hosts of which the setting improved a rate."""
        return {host for comparison in self.comparisons if comparison.helps for host in comparison.pair}

    @property
    def harmed(self) -> set[str]:
        """The hosts of which the setting worsened a rate."""
        return {host for comparison in self.comparisons if comparison.harms for host in comparison.pair}


def run_trial(
    kind: str, commands: Mapping[str, str], measure_turns: Callable[[], list[list[MeasuredPair]]]
) -> Trial:
    """Compare the rates that ``measure_turns`` returns for `TURNS`. If a host both gains and loses, measure
    again, and judge by all measurements.

    Noise alone makes a rate look worse in up to 7 of 924 trials, and a host has six rates. Without more
    measurements, that would reject about one useful setting in thirty.
    """
    turns = measure_turns()
    trial = Trial(kind, commands, compare_turns(turns))
    if commands.keys() & trial.helped & trial.harmed:
        return Trial(kind, commands, compare_turns(turns + measure_turns()))
    return trial


def schedule_trial_rounds(hosts: Sequence[str], changed: Collection[str]) -> list[tuple[Pair, ...]]:
    """Return rounds of (sender, receiver) pairs that benchmark each host with a ``changed`` setting in both
    directions."""
    couples = list(zip(hosts[::2], hosts[1::2], strict=False))
    odd = [(hosts[-1], hosts[0])] if len(hosts) % 2 and hosts[-1] in changed else []
    forward_rounds = [[(a, b) for a, b in couples if a in changed or b in changed], odd]
    return [
        round_
        for pairs in forward_rounds
        if pairs
        for round_ in (tuple(pairs), tuple((b, a) for a, b in pairs))
    ]


def compare_turns(turns: Sequence[Sequence[MeasuredPair]]) -> tuple[RateComparison, ...]:
    """Split the rates of the benchmark passes (``turns``) into those without and with the tried setting, for
    each host pair and metric."""
    values: dict[tuple[Pair, str], tuple[list[float], list[float]]] = {}
    for is_on, pairs in zip(cycle(TURNS), turns):
        for pair in pairs:
            for figure in RATE_MEASURES:
                sides = values.setdefault(((pair.source, pair.target), figure), ([], []))
                sides[is_on].append(pair.planes[OVERLAY].get_figure(figure) or 0.0)
    return tuple(RateComparison(*key, tuple(off), tuple(on)) for key, (off, on) in values.items())
