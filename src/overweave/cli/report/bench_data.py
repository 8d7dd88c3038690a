"""A benchmark for ``--json``."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from overweave.traffic.bench.figures import (
    MANY_STREAMS,
    MEASURES,
    ONE_STREAM,
    PLANES,
    REQUESTS,
    Benchmark,
    PlaneResults,
    RoundTripStats,
    Throughput,
)
from overweave.traffic.bench.trials import RateComparison, Trial

from .serialise import JsonObject, build_json_report, pick_attributes, to_json_value

RATIO_FIGURES = (
    ONE_STREAM,
    MANY_STREAMS,
    REQUESTS,
    *(f"{name} {part}" for name in MEASURES[2:] for part in ("p50", "p99")),
)


def benchmark_to_json(result: Benchmark) -> JsonObject:
    pairs = [
        pick_attributes(
            pair, "from to", **{name: pair.planes[name] for name in PLANES}, ratio=_ratios_to_json(pair.ratio)
        )
        for pair in result.pairs
    ]
    return build_json_report(
        "benchmark",
        result,
        "network hosts seconds seconds_each streams pairs median_ratio not_measured devices",
        seconds=result.took,
        seconds_each=result.seconds,
        pairs=pairs,
        median_ratio=_ratios_to_json(result.median_ratio),
        not_measured=[{"from": source, "to": target} for source, target in result.left_out],
        limits=[pick_attributes(limit, "kind hosts", told=limit.text) for limit in result.limits],
        advice=[pick_attributes(advice, "hosts", told=advice.text) for advice in result.advice],
    )


def tuning_to_json(before: Benchmark, trials: Sequence[Trial], after: Benchmark) -> JsonObject:
    """Return the JSON report of --tune: the benchmarks before and after, and the measurements of each
    setting that was tried (``trials``)."""
    return benchmark_to_json(after) | {"before": benchmark_to_json(before), "trials": to_json_value(trials)}


def _ratios_to_json(ratio_of: Callable[[str], float | None]) -> JsonObject:
    """Return the ratio of overlay speed to underlay speed for each measurement, or null if unknown.
    ``ratio_of`` looks one up by the measurement's name."""
    return {name: None if (ratio := ratio_of(name)) is None else round(ratio, 3) for name in RATIO_FIGURES}


@to_json_value.register
def _trial_to_json(trial: Trial) -> JsonObject:
    """Convert the benchmark of one candidate tuning setting to JSON."""
    return pick_attributes(
        trial, "setting commands kept error comparisons", setting=trial.kind, error=trial.error or None
    )


@to_json_value.register
def _comparison_to_json(comparison: RateComparison) -> JsonObject:
    """Convert a host pair's rates with and without a tuning setting to JSON."""
    source, target = comparison.pair
    figures = {"without": [*map(round, comparison.off)], "with": [*map(round, comparison.on)]}
    return {
        "from": source,
        "to": target,
        "figure": comparison.figure,
        **figures,
        **pick_attributes(comparison, "helps harms"),
    }


@to_json_value.register
def _plane_to_json(plane: PlaneResults) -> JsonObject:
    """Convert the throughput and latency results of one network layer, overlay or underlay, to JSON."""
    return pick_attributes(plane, **plane.flows, **plane.trips, missing=plane.missing)


@to_json_value.register
def _flow_to_json(flow: Throughput) -> JsonObject:
    busy = {
        host: {"all": round(cpu.all, 3), "busiest": round(cpu.busiest, 3), "cores": cpu.cores}
        for host, cpu in flow.busy.items()
    }
    return {"bits_per_second": round(flow.bits_per_second), "busy": busy}


@to_json_value.register
def _round_trips_to_json(trips: RoundTripStats) -> JsonObject:
    times = pick_attributes(trips, "p50 p90 p99", max=trips.longest)
    return pick_attributes(
        trips, "per_second count lost", per_second=round(trips.per_second, 1), milliseconds=times
    )
