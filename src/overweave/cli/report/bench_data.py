"""A benchmark for ``--json``."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from overweave.overlay.bench.figures import (
    MANY,
    MEASURES,
    ONE,
    PLANES,
    REQUESTS,
    Benchmark,
    Flow,
    Plane,
    Trips,
)
from overweave.overlay.bench.trials import Comparison, Trial

from .serialise import Data, keys, plain, report

RATIOS = (ONE, MANY, REQUESTS, *(f"{name} {part}" for name in MEASURES[2:] for part in ("p50", "p99")))


def benchmark(result: Benchmark) -> Data:
    pairs = [
        keys(pair, "from to", **{name: pair.planes[name] for name in PLANES}, ratio=_ratios(pair.ratio))
        for pair in result.pairs
    ]
    return report(
        "benchmark",
        result,
        "network hosts seconds seconds_each streams pairs median_ratio not_measured devices",
        seconds=result.took,
        seconds_each=result.seconds,
        pairs=pairs,
        median_ratio=_ratios(result.median_ratio),
        not_measured=[{"from": source, "to": target} for source, target in result.left_out],
        limits=[keys(limit, "kind hosts", told=limit.text) for limit in result.limits],
        advice=[keys(advice, "hosts", told=advice.text) for advice in result.advice],
    )


def tuning(before: Benchmark, trials: Sequence[Trial], after: Benchmark) -> Data:
    return benchmark(after) | {"before": benchmark(before), "trials": plain(trials)}


def _ratios(ratio_of: Callable[[str], float | None]) -> Data:
    """The overlay's figures divided by the underlay's, null if one was not measured."""
    return {name: None if (ratio := ratio_of(name)) is None else round(ratio, 3) for name in RATIOS}


@plain.register
def _trial(trial: Trial) -> Data:
    return keys(
        trial, "setting commands kept error comparisons", setting=trial.kind, error=trial.error or None
    )


@plain.register
def _comparison(one: Comparison) -> Data:
    source, target = one.pair
    figures = {"without": [*map(round, one.off)], "with": [*map(round, one.on)]}
    return {"from": source, "to": target, "figure": one.figure, **figures, **keys(one, "helps harms")}


@plain.register
def _plane(plane: Plane) -> Data:
    return keys(plane, **plane.flows, **plane.trips, missing=plane.missing)


@plain.register
def _flow(flow: Flow) -> Data:
    busy = {
        host: {"all": round(cpu.all, 3), "busiest": round(cpu.busiest, 3), "cores": cpu.cores}
        for host, cpu in flow.busy.items()
    }
    return {"bits_per_second": round(flow.bits_per_second), "busy": busy}


@plain.register
def _trips(trips: Trips) -> Data:
    times = keys(trips, "p50 p90 p99", max=trips.longest)
    return keys(trips, "per_second count lost", per_second=round(trips.per_second, 1), milliseconds=times)
