"""Tests how the report of one end of a measurement is read, also if its lines make no sense."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.remote.facts.between.report import PairsAgentReport, Port, TakenPort

TCP, UDP = Port("tcp", 7946), Port("udp", 7946)


def parse_report_lines(*lines):
    parsed = PairsAgentReport()
    for line in lines:
        parsed.read(line.split())
    return parsed


def test_port_and_ping_results_are_parsed_from_output_of_host_to_host_probe():
    parsed = parse_report_lines(
        "listening tcp 7946 10.0.0.1",
        "taken udp 7946 10.0.0.1 EADDRINUSE dockerd 1214",
        "ready",
        "probed tcp 7946 1 ok",
        "probed udp 7946 2 ECONNREFUSED",
        "pinged underlay 1 10 0.125 -",
        "pinged vxlan 1 30 - EPERM",
        "done",
        "received udp 7946 2",
        "arrived vxlan 2 10 1450",
        "bye",
    )
    assert parsed == PairsAgentReport(
        stages={"ready", "done", "bye"},
        listening={(TCP, "10.0.0.1")},
        taken={(UDP, "10.0.0.1"): TakenPort(UDP, "10.0.0.1", "EADDRINUSE", "dockerd", 1214)},
        probed={(TCP, 1): "ok", (UDP, 2): "ECONNREFUSED"},
        received={(UDP, 2)},
        pinged={("underlay", 1): (10, 0.125, ""), ("vxlan", 1): (30, None, "EPERM")},
        arrived={("vxlan", 2): (10, 1450)},
    )


def test_port_in_use_by_unidentified_process_is_parsed_with_empty_process_name():
    assert parse_report_lines("taken udp 7946 10.0.0.1 EADDRINUSE - 0").taken[UDP, "10.0.0.1"].process == ""


def test_failure_reason_is_sanitized_and_truncated():
    parsed = parse_report_lines(
        "failed vxlan device: \x1b[31mRTNETLINK\x07 answers: Operation not supported " + "x" * 9000
    )
    why = parsed.failed["vxlan"]
    assert why.startswith("device:  [31mRTNETLINK  answers: Operation not supported xxx")
    assert why.isprintable()
    assert len(why) <= 500


@pytest.mark.parametrize(
    "line",
    [
        "probed tcp 7946 1 ok more",
        "probed tcp 7946 1 \x1b[31m",
        "probed tcp 7946 ٣ ok",
        "probed icmp 7946 1 ok",
        "probed tcp 999999 1 ok",
        "listening tcp 7946 host.example",
        "taken tcp 7946 10.0.0.1 EADDRINUSE ev\x1bil 1",
        "pinged underlay 1 10 1e999 -",
        "pinged underlay 1 10 nan -",
        "arrived vxlan 1 99999999999 1",
        "arrived",
        "other ready",
    ],
)
def test_malformed_report_line_is_ignored(line):
    assert parse_report_lines(line) == PairsAgentReport()


LINE_PREFIXES = [
    "failed vxlan",
    "taken tcp 1 10.0.0.1 EPERM",
    "probed udp 1 1",
    "pinged vxlan 1",
    "arrived vxlan",
]
WORDS = st.sampled_from(["1", "0.1", "-", "ok", "EPERM", "dockerd"]) | st.text()


@given(st.sampled_from(LINE_PREFIXES), st.lists(WORDS, max_size=4))
def test_arbitrary_report_lines_yield_printable_bounded_text(start, words):
    parsed = parse_report_lines(" ".join([start, *words]))
    shown = [*parsed.failed.values(), *parsed.probed.values(), *(t.process for t in parsed.taken.values())]
    assert all(text.isprintable() and len(text) <= 500 for text in shown)
