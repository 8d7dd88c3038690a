"""The statistics that are computed from the log of a counter client."""

from __future__ import annotations

import pytest
from tests.lab.counter import CounterStats, compute_counter_stats

CLIENT_LOG = (
    "9.0 +",
    "9.5 1",
    "10.5 2",
    "11.0 3",
    "11.1 ! read: Connection timed out",
    "13.5 +",
    "13.6 5",
    "14 6",
)


def test_client_statistics_count_acked_writes_in_time_window_and_find_longest_outage():
    assert compute_counter_stats(CLIENT_LOG, stored=6, since=10.0, until=15.0) == CounterStats(
        4, 0, 1, 13.6 - 11.0, 1
    )
    assert compute_counter_stats(CLIENT_LOG, stored=6, since=0.0, until=15.0).connections == 2


def test_outage_of_client_that_never_resumes_lasts_until_end_of_measurement():
    assert compute_counter_stats(CLIENT_LOG, stored=6, since=10.0, until=60.0).longest == 46.0
    assert compute_counter_stats(CLIENT_LOG, stored=6, since=20.0, until=60.0) == CounterStats(
        0, 0, 0, 40.0, 0
    )


def test_stored_but_unacknowledged_increment_is_not_lost():
    assert compute_counter_stats(CLIENT_LOG, stored=7, since=0.0, until=15.0).lost == 0


@pytest.mark.parametrize(
    ("notes", "stored", "lost"),
    [
        (("1 7", "2 8"), 7, 1),
        (("1 7", "2 7", "3 8"), 8, 1),
        (("1 7", "2 1", "3 2"), 2, 7),
        (("1 7", "2 3", "3 4"), 2, 5 + 2),
    ],
    ids=["at the end", "one in between", "all", "some, and some at the end"],
)
def test_acknowledged_but_unstored_increment_counts_as_lost(notes, stored, lost):
    assert compute_counter_stats(notes, stored, since=2.5, until=4).lost == lost


def test_adding_client_statistics_sums_counts_and_keeps_longest_gap():
    assert CounterStats(2, 0, 1, 0.5, 1) + CounterStats(3, 1, 0, 0.2, 0) == CounterStats(5, 1, 1, 0.5, 1)
