"""Tests how the report of one end of a measurement is read, also if its lines make no sense."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.remote.facts.between.report import Port, Report, Taken

TCP, UDP = Port("tcp", 7946), Port("udp", 7946)


def report(*lines):
    made = Report()
    for line in lines:
        made.read(line.split())
    return made


def test_what_a_host_says_from_ready_to_bye():
    said = report(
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
    assert said == Report(
        stages={"ready", "done", "bye"},
        listening={(TCP, "10.0.0.1")},
        taken={(UDP, "10.0.0.1"): Taken(UDP, "10.0.0.1", "EADDRINUSE", "dockerd", 1214)},
        probed={(TCP, 1): "ok", (UDP, 2): "ECONNREFUSED"},
        received={(UDP, 2)},
        pinged={("underlay", 1): (10, 0.125, ""), ("vxlan", 1): (30, None, "EPERM")},
        arrived={("vxlan", 2): (10, 1450)},
    )


def test_a_port_of_something_without_a_process():
    assert report("taken udp 7946 10.0.0.1 EADDRINUSE - 0").taken[UDP, "10.0.0.1"].process == ""


def test_why_something_failed_is_one_safe_line():
    said = report("failed vxlan device: \x1b[31mRTNETLINK\x07 answers: Operation not supported " + "x" * 9000)
    why = said.failed["vxlan"]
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
def test_a_line_that_makes_no_sense_is_as_good_as_none(line):
    assert report(line) == Report()


STARTS = ["failed vxlan", "taken tcp 1 10.0.0.1 EPERM", "probed udp 1 1", "pinged vxlan 1", "arrived vxlan"]
WORDS = st.sampled_from(["1", "0.1", "-", "ok", "EPERM", "dockerd"]) | st.text()


@given(st.sampled_from(STARTS), st.lists(WORDS, max_size=4))
def test_any_words_are_a_report(start, words):
    made = report(" ".join([start, *words]))
    shown = [*made.failed.values(), *made.probed.values(), *(t.process for t in made.taken.values())]
    assert all(text.isprintable() and len(text) <= 500 for text in shown)
