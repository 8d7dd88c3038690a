"""Tests of the benchmark report, as text and as JSON."""

from __future__ import annotations

import io
import json

from rich.console import Console

from overweave.cli.report.bench_data import benchmark_to_json as as_data
from overweave.cli.report.bench_text import render_benchmark as as_text
from overweave.traffic.bench.figures import (
    Benchmark,
    CpuLoad,
    EgressDevice,
    MeasuredPair,
    PlaneResults,
    SpeedLimit,
    Throughput,
    summarize_round_trips,
)

TRIPS = {
    name: summarize_round_trips({100: 98, 2000: 2}, lost=1, seconds=1) for name in ("requests", "datagrams")
}


def make_measured_pair(source, target, over=8e9, under=1e10):
    busy = {source: CpuLoad(0.5, 1.0, 2)}
    return MeasuredPair(
        source,
        target,
        {
            "underlay": PlaneResults({"one": Throughput(under, busy), "many": Throughput(under)}, TRIPS)
            if under
            else PlaneResults(missing={"one": "TCP port 5 of b (10.0.0.2): ETIMEDOUT"}),
            "overlay": PlaneResults({"one": Throughput(over, busy), "many": Throughput(over)}, TRIPS),
        },
    )


def make_benchmark(*pairs, hosts=("a", "b"), left_out=()):
    device = EgressDevice("eth0", 1500, 1450, {"tx-checksumming": True})
    limits = (
        SpeedLimit("cpu", "one processor is busy", ("a",)),
        SpeedLimit("unknown", "nothing explains it"),
    )
    return Benchmark("net", hosts, pairs, dict.fromkeys(hosts, device), 1.0, 4, left_out, 12.34, limits)


def render_benchmark(benchmark):
    out = io.StringIO()
    Console(file=out, width=80, no_color=True).print(as_text(benchmark))
    return out.getvalue()


def test_benchmark_report_shows_throughput_and_latency_within_80_columns():
    output = render_benchmark(make_benchmark(make_measured_pair("a", "b")))
    assert "a -> b      8.0 / 10.0  0.80  8.0 / 10.0  0.80   100 / 100  1.00" in output
    assert "        overlay     0.100  0.100  2.000  2.000    0.100  2.000     1" in output
    assert output.endswith(
        "CPU limit: a: one processor is busy\n"
        "limit: nothing explains it\n"
        "1 of 1 pairs of net in 12.3 s, 1 s each\n"
    )


def test_reason_for_missing_measurements_is_shown_once():
    output = render_benchmark(
        make_benchmark(
            make_measured_pair("a", "b", under=0),
            make_measured_pair("a", "c", under=0),
            left_out=(("b", "c"),),
        )
    )
    assert "8.0 / -" in output
    assert (
        "not measured: underlay, a -> b and 1 more: TCP port 5 of b (10.0.0.2): ETIMEDOUT\n"
        "  --port names a port that the hosts' firewalls let through\n"
    ) in output
    assert "2 of 3 pairs of net in 12.3 s, 1 s each; 1 pairs not measured: --all-pairs" in output


def test_large_fleet_report_shows_only_slowest_pairs():
    pairs = [make_measured_pair(f"h{n}", f"h{n + 1}", over=n * 1e9) for n in range(1, 31, 2)]
    output = render_benchmark(make_benchmark(*pairs))
    rates = output.partition("round trips")[0]
    assert [line.split("  ")[0] for line in rates.splitlines() if " -> h" in line] == [
        "h1 -> h2", "h3 -> h4", "h5 -> h6", "h7 -> h8", "h9 -> h10",
    ]  # fmt: skip
    assert "the 5 slowest of 15 pairs; all are in --json" in output


def test_json_contains_throughput_latency_and_ratios():
    report = json.loads(
        json.dumps(
            as_data(make_benchmark(make_measured_pair("a", "b"), make_measured_pair("b", "c", under=0)))
        )
    )
    assert (report["version"], report["kind"], report["network"], report["streams"]) == (
        1,
        "benchmark",
        "net",
        4,
    )
    complete_pair, partial_pair = report["pairs"]
    assert complete_pair["overlay"]["one"] == {
        "bits_per_second": 8000000000,
        "busy": {"a": {"all": 0.5, "busiest": 1.0, "cores": 2}},
    }
    assert complete_pair["underlay"]["requests"] == {
        "per_second": 100.0,
        "count": 100,
        "lost": 1,
        "milliseconds": {"p50": 0.1, "p90": 0.1, "p99": 2.0, "max": 2.0},
    }
    assert complete_pair["ratio"] == {
        "one": 0.8, "many": 0.8, "requests": 1.0,
        "requests p50": 1.0, "requests p99": 1.0, "datagrams p50": 1.0, "datagrams p99": 1.0,
    }  # fmt: skip
    assert set(partial_pair["ratio"].values()) == {None}
    assert partial_pair["underlay"]["missing"] == {"one": "TCP port 5 of b (10.0.0.2): ETIMEDOUT"}
    assert report["median_ratio"]["one"] == 0.8
