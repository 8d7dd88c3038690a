"""Parsing the untrusted output lines of a benchmark endpoint."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.traffic.bench.answers import MAX_DISTINCT_TIMES, BenchAgentReport
from overweave.traffic.bench.measure import compute_cpu_load


def parse_answer_lines(*lines):
    parsed = BenchAgentReport()
    for line in lines:
        parsed.read(line.split())
    return parsed


def test_each_kind_of_benchmark_line_is_parsed():
    parsed = parse_answer_lines(
        "ready 41234",
        "cpu 1 150/1000 100/500 50/500",
        "received 2 0 1000000 500000",
        "received 2 1 2000000 500000",
        "done 2",
        "trips 3 12:5 1500:2",
        "trips 3 99:1",
        "rate 3 1 200000",
        "failed 4 ECONNREFUSED",
    )
    assert parsed.port == 41234
    assert parsed.received == {2: {0: (1000000, 500000), 1: (2000000, 500000)}}
    assert parsed.done == {2}
    assert parsed.trips == {3: {12: 5, 1500: 2, 99: 1}}
    assert parsed.rates == {3: (1, 200000)}
    assert parsed.failed == {4: "ECONNREFUSED"}
    assert parsed.cpu == {1: ((150, 1000), (100, 500), (50, 500))}


@pytest.mark.parametrize(
    "line",
    [
        "ready",
        "ready 123456",
        "ready -1",
        "ready \u0661",
        "received 1 0 99999999999999999999999 1",
        "trips 1 5:x",
        "failed 1 \x1b[31m",
        "cpu 1 5/",
        "nothing 1",
    ],
)
def test_malformed_benchmark_line_is_ignored(line):
    assert parse_answer_lines(line) == BenchAgentReport()


@given(st.sampled_from(["ready", "done", "failed", "received", "trips", "rate", "cpu"]), st.text())
def test_arbitrary_benchmark_output_never_yields_unprintable_error_text(what, rest):
    assert all(errno.isprintable() for errno in parse_answer_lines(f"{what} {rest}").failed.values())


def test_round_trip_histogram_size_is_capped():
    said = parse_answer_lines(
        *("trips 1 " + " ".join(f"{n * 50 + i}:1" for i in range(50)) for n in range(1000))
    )
    assert len(said.trips[1]) == MAX_DISTINCT_TIMES


def test_cpu_usage_is_none_or_clamped_for_inconsistent_counters():
    assert compute_cpu_load((), ()) is None
    assert compute_cpu_load(((1, 5),), ()) is None
    assert compute_cpu_load(((1, 5), (1, 5)), ((1, 5), (1, 5))) is None
    its = compute_cpu_load(((0, 0), (0, 0), (0, 0)), ((5, 20), (9, 10), (1, 10)))
    assert (its.all, its.busiest, its.cores) == (0.25, 0.9, 2)
    odd = compute_cpu_load(((9, 0), (9, 0)), ((0, 10), (99, 10)))
    assert (odd.all, odd.busiest) == (0.0, 1.0)
