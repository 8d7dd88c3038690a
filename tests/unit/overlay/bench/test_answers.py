"""What an end of a benchmark reports, from lines that nobody vouches for."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.overlay.bench.answers import DISTINCT, Answers
from overweave.overlay.bench.measure import busy_between


def answers(*lines):
    made = Answers()
    for line in lines:
        made.read(line.split())
    return made


def test_what_a_host_says_of_a_run():
    said = answers(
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
    assert said.port == 41234
    assert said.received == {2: {0: (1000000, 500000), 1: (2000000, 500000)}}
    assert said.done == {2}
    assert said.trips == {3: {12: 5, 1500: 2, 99: 1}}
    assert said.rates == {3: (1, 200000)}
    assert said.failed == {4: "ECONNREFUSED"}
    assert said.cpu == {1: ((150, 1000), (100, 500), (50, 500))}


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
def test_a_line_that_makes_no_sense_is_as_good_as_none(line):
    assert answers(line) == Answers()


@given(st.sampled_from(["ready", "done", "failed", "received", "trips", "rate", "cpu"]), st.text())
def test_no_line_puts_unprintable_text_into_a_report(what, rest):
    assert all(errno.isprintable() for errno in answers(f"{what} {rest}").failed.values())


def test_round_trips_without_an_end_are_cut():
    said = answers(*("trips 1 " + " ".join(f"{n * 50 + i}:1" for i in range(50)) for n in range(1000)))
    assert len(said.trips[1]) == DISTINCT


def test_processors_that_went_backwards_or_away_are_no_figure():
    assert busy_between((), ()) is None
    assert busy_between(((1, 5),), ()) is None
    assert busy_between(((1, 5), (1, 5)), ((1, 5), (1, 5))) is None
    its = busy_between(((0, 0), (0, 0), (0, 0)), ((5, 20), (9, 10), (1, 10)))
    assert (its.all, its.busiest, its.cores) == (0.25, 0.9, 2)
    odd = busy_between(((9, 0), (9, 0)), ((0, 10), (99, 10)))
    assert (odd.all, odd.busiest) == (0.0, 1.0)
