"""Failed directed host pairs are grouped by what they have in common."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.checks.preflight.directions import DirectionGroup, format_name_list, group_failing_directions


def list_directed_pairs(*hosts):
    return list(itertools.permutations(hosts, 2))


ALL_ABC_PAIRS = list_directed_pairs("a", "b", "c")


def summarize_groups(bad, measured=ALL_ABC_PAIRS):
    return [(g.host, g.peer, g.one_way, len(g.directions)) for g in group_failing_directions(bad, measured)]


@pytest.mark.parametrize(
    ("bad", "expected"),
    [
        ([], []),
        ([("a", "b")], [("a", "b", True, 1)]),
        ([("a", "b"), ("b", "a")], [("a", "b", False, 1), ("b", "a", False, 1)]),
        ([d for d in ALL_ABC_PAIRS if "a" in d], [("a", "", False, 4)]),
        ([("b", "a"), ("c", "a")], [("a", "", False, 2)]),
        ([("a", "b"), ("a", "c")], [("a", "", False, 2)]),
        ([("b", "a"), ("c", "a"), ("a", "b")], [("a", "", False, 2), ("a", "b", False, 1)]),
        (ALL_ABC_PAIRS, [("", "", False, 6)]),
    ],
)
def test_failed_host_pairs_collapse_into_fewest_groups(bad, expected):
    assert summarize_groups(bad) == expected


def test_failures_grouped_by_host_say_whether_inbound_or_outbound_traffic_fails():
    (into,) = group_failing_directions([("b", "a"), ("c", "a")], ALL_ABC_PAIRS)
    (out_of,) = group_failing_directions([("a", "b"), ("a", "c")], ALL_ABC_PAIRS)
    assert (into.has_inbound, into.has_outbound, into.peers) == (True, False, ("b", "c"))
    assert (out_of.has_inbound, out_of.has_outbound, out_of.peers) == (False, True, ("b", "c"))


def test_two_host_fleet_reports_each_direction_separately():
    assert summarize_groups(list_directed_pairs("a", "b"), list_directed_pairs("a", "b")) == [
        ("a", "b", False, 1),
        ("b", "a", False, 1),
    ]


def test_port_unreachable_from_all_peers_is_blamed_on_target_host():
    to_store = [("b", "a"), ("c", "a")]
    assert summarize_groups(to_store, to_store) == [("a", "", False, 2)]
    assert summarize_groups(to_store[:1], to_store) == [("b", "a", False, 1)]


def test_partitioned_fleet_yields_single_failure_group():
    hosts = [f"h{n}" for n in range(10)]
    across = [(a, b) for a, b in list_directed_pairs(*hosts) if (a < "h5") != (b < "h5")]
    assert summarize_groups(across, list_directed_pairs(*hosts)) == [("", "", False, 50)]


@given(
    st.sets(st.sampled_from(list_directed_pairs("a", "b", "c", "d"))),
    st.sets(st.sampled_from(list_directed_pairs("a", "b", "c", "d"))),
)
def test_grouping_failed_host_pairs_neither_loses_nor_adds_any_pair(some, others):
    measured = sorted(some | others)
    found = list(group_failing_directions(some, measured))
    assert {d for g in found for d in g.directions} == some
    for group in found:
        assert not group.host or all(group.host in d for d in group.directions)
    assert all(isinstance(g, DirectionGroup) for g in found)


def test_name_list_is_truncated_after_five():
    assert format_name_list([]) == ""
    assert format_name_list(["a"]) == "a"
    assert format_name_list(["a", "b", "c"]) == "a, b and c"
    assert format_name_list(list("abcdefg")) == "a, b, c, d, e and 2 more"
