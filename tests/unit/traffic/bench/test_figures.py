"""Percentiles, ratios and medians."""

from __future__ import annotations

import math
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.traffic.bench.figures import (
    OVERLAY,
    UNDERLAY,
    Benchmark,
    MeasuredPair,
    PlaneResults,
    Throughput,
    compute_low_median,
    summarize_round_trips,
)


@given(st.lists(st.integers(0, 10_000_000), min_size=1, max_size=500))
def test_round_trip_percentiles_use_nearest_rank(micros):
    stats, ordered = summarize_round_trips(Counter(micros), lost=0, seconds=2.0), sorted(micros)
    for share, reported in ((0.5, stats.p50), (0.9, stats.p90), (0.99, stats.p99), (1, stats.longest)):
        assert reported == ordered[math.ceil(share * len(ordered)) - 1] / 1000
    assert stats.per_second == len(micros) / 2


@pytest.mark.parametrize(("micros", "seconds"), [({}, 1.0), ({5: 0}, 1.0), ({5: 1}, 0.0)])
def test_statistics_without_round_trips_raise_value_error(micros, seconds):
    with pytest.raises(ValueError, match="no round trips"):
        summarize_round_trips(micros, lost=3, seconds=seconds)


def make_pair_measurement(overlay_rate, underlay_rate):
    return MeasuredPair(
        "a",
        "b",
        {
            OVERLAY: PlaneResults(
                {"one": Throughput(overlay_rate)} if overlay_rate else {},
                {},
                {} if overlay_rate else {"one": "gone"},
            ),
            UNDERLAY: PlaneResults(
                {"one": Throughput(underlay_rate)},
                {"requests": summarize_round_trips({20: 9, 50: 1}, lost=0, seconds=1)},
            ),
        },
    )


def test_overlay_to_underlay_speed_ratio_is_none_unless_both_were_measured():
    pair = make_pair_measurement(5e8, 1e9)
    assert pair.ratio("one") == 0.5
    assert pair.planes[UNDERLAY].get_figure("requests") == 10
    assert pair.planes[UNDERLAY].get_figure("requests p99") == 0.05
    assert pair.ratio("requests") is None
    assert pair.ratio("requests p50") is None
    assert make_pair_measurement(0, 1e9).ratio("one") is None


def test_overall_overlay_to_underlay_ratio_is_median_over_successful_host_pairs():
    pairs = (
        make_pair_measurement(1e8, 1e9),
        make_pair_measurement(9e9, 1e10),
        make_pair_measurement(8e8, 1e9),
        make_pair_measurement(0, 1e9),
    )
    result = Benchmark("net", ("a", "b"), pairs, {}, 1.0, 4)
    assert result.median_ratio("one") == 0.8
    assert result.median(OVERLAY, "one") == 8e8
    assert result.failed == pairs[3:]
    assert compute_low_median([]) is None
    assert compute_low_median([None, 3.0, 1.0]) == 1.0
