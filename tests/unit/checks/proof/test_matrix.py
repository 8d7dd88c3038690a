"""A proof's matrix is green only if everything was measured, and each cell says which plane fails."""

from __future__ import annotations

import pytest

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import (
    HEAVY_CHECKS,
    OVERLAY_CHECKS,
    UNDERLAY_CHECKS,
    Cause,
    IsolationResult,
    Matrix,
    PairResult,
    PairState,
    format_verdict_detail,
    list_heavy_check_peers,
)

OK, RED = Verdict(True, "x"), Verdict(False, "y")


def make_proof_pair(a, b, *, red=(), missing=(), under=None, wanted=OVERLAY_CHECKS, trip=None, loss=None):
    """Return a directed pair whose checks pass, except those in ``red`` and ``missing``.

    ``under`` names the failed underlay checks; None means that the underlay was not measured.
    """
    checks = {c: RED if c in red else OK for c in wanted if c not in missing}
    if "icmp" in checks:
        checks["icmp"] = Verdict("icmp" not in red, "x", trip, loss)
    underlay = {c: RED if c in under else OK for c in UNDERLAY_CHECKS} if under is not None else {}
    return PairResult(a, b, checks, underlay, wanted)


def make_proof_matrix(*pairs, hosts=("a", "b"), **more):
    return Matrix("n", tuple(hosts), tuple(pairs), {}, **more)


def test_connectivity_proof_passes_when_all_host_pairs_pass_all_checks():
    whole = make_proof_matrix(make_proof_pair("a", "b"), make_proof_pair("b", "a"))
    assert whole.green
    assert whole.red == ()
    assert whole.pair("b", "a") is whole.pairs[1]
    assert whole.pair("a", "a") is None


@pytest.mark.parametrize("check", OVERLAY_CHECKS)
@pytest.mark.parametrize("how", ["red", "missing"])
def test_one_failed_or_missing_check_fails_its_host_pair_and_whole_connectivity_proof(check, how):
    bad = make_proof_pair("b", "a", **{how: (check,)})
    found = make_proof_matrix(make_proof_pair("a", "b"), bad)
    assert not found.green
    assert found.red == (bad,)
    assert bad.failed == (check,)


@pytest.mark.parametrize(
    "pairs",
    [
        (),
        (make_proof_pair("a", "b"),),
        (make_proof_pair("a", "b"), make_proof_pair("a", "b")),
        (make_proof_pair("a", "b"), make_proof_pair("b", "a"), make_proof_pair("a", "c")),
    ],
    ids=["none", "one way", "one way twice", "a stranger"],
)
def test_connectivity_proof_fails_unless_exactly_the_expected_host_pairs_were_measured(pairs):
    assert not make_proof_matrix(*pairs).green


def test_unrequested_checks_do_not_fail_pair():
    assert PairResult("a", "b", dict.fromkeys(OVERLAY_CHECKS, OK) | {"noise": RED}).green
    assert PairResult("a", "b", {"icmp": OK, "tcp": RED}, wanted=("icmp",)).green


def test_failed_underlay_checks_do_not_fail_connectivity_proof_if_overlay_works():
    assert make_proof_matrix(
        make_proof_pair("a", "b", under=UNDERLAY_CHECKS), make_proof_pair("b", "a")
    ).green


def test_failed_checks_are_listed_in_canonical_order():
    assert PairResult("a", "b", {}).failed == OVERLAY_CHECKS


def test_reaching_container_on_another_network_fails_connectivity_proof():
    good = IsolationResult("a", "x on green", "")
    assert make_proof_matrix(make_proof_pair("a", "b"), make_proof_pair("b", "a"), isolation=(good,)).green
    assert not make_proof_matrix(
        make_proof_pair("a", "b"),
        make_proof_pair("b", "a"),
        isolation=(good, IsolationResult("b", "x on green", "x on green")),
    ).green


@pytest.mark.parametrize(
    ("there", "back", "cell"),
    [
        ({}, {}, PairState.OK),
        ({"red": ("icmp", "udp")}, {"red": ("icmp",)}, PairState.ONE_WAY),
        ({"red": ("icmp",)}, {"red": ("icmp", "udp")}, PairState.ONE_WAY),
        ({"red": ("icmp", "udp")}, {"red": ("icmp", "udp")}, PairState.FAILS),
        ({"red": ("icmp",), "under": ()}, {"under": ()}, PairState.OVERLAY),
        ({"red": ("icmp",), "under": ("udp-4789",)}, {"under": ()}, PairState.UNDERLAY),
        ({"red": ("icmp",), "under": ()}, {"under": ("icmp",)}, PairState.UNDERLAY),
        ({"missing": OVERLAY_CHECKS}, {}, PairState.UNMEASURED),
        (
            {"missing": tuple(c for c in OVERLAY_CHECKS if c != "vxlan"), "under": ()},
            {},
            PairState.UNMEASURED,
        ),
        ({"wanted": ("vxlan",)}, {}, PairState.OK),
        ({"wanted": ("vxlan",), "red": ("vxlan",)}, {}, PairState.FAILS),
        ({"under": UNDERLAY_CHECKS}, {}, PairState.OK),
        ({"trip": 10.1}, {"trip": 0.2}, PairState.SLOW),
        ({"trip": 9.9}, {"trip": 0.2}, PairState.OK),
        ({"trip": 0.2, "loss": 0.05}, {"trip": 0.2}, PairState.SLOW),
        ({"trip": 0.2, "loss": 0.04}, {"trip": 0.2}, PairState.OK),
    ],
)
def test_host_pair_status_combines_results_of_both_directions_and_of_underlay(there, back, cell):
    # The third host's round trips are the median.
    others = [make_proof_pair(x, "c", trip=0.2) for x in "ab"] + [
        make_proof_pair("c", x, trip=0.2) for x in "ab"
    ]
    found = make_proof_matrix(
        make_proof_pair("a", "b", **there), make_proof_pair("b", "a", **back), *others, hosts="abc"
    )
    assert found.cell("a", "b") is cell


def test_slow_pair_threshold_is_relative_to_fleet_median():
    trips = {("a", "b"): 40.0, ("b", "a"): 40.0, ("a", "c"): 9.0, ("c", "a"): 9.0, ("b", "c"): 9.0}
    found = make_proof_matrix(
        *(make_proof_pair(a, b, trip=trip) for (a, b), trip in trips.items()), hosts="abc"
    )
    assert found.median == 9.0
    assert {p: found.cell(*p) for p in trips} == dict.fromkeys(trips, PairState.OK)
    assert (
        make_proof_matrix(make_proof_pair("a", "b", trip=45.1), *found.pairs[1:]).cell("a", "b")
        is PairState.SLOW
    )
    assert found.cell("c", "b") is PairState.UNMEASURED


def test_median_latency_is_none_without_round_trips():
    assert make_proof_matrix(make_proof_pair("a", "b"), make_proof_pair("b", "a")).median is None
    assert make_proof_matrix(make_proof_pair("a", "b", trip=3.0), make_proof_pair("b", "a")).median == 3.0


def test_above_32_hosts_each_host_runs_expensive_checks_against_only_ten_peers():
    hosts = tuple(f"h{n}" for n in range(33))
    assert set(HEAVY_CHECKS) < set(OVERLAY_CHECKS)
    assert list_heavy_check_peers(hosts[:32], "h30") == (*hosts[31:32], *hosts[:30])
    assert list_heavy_check_peers(hosts, "h0") == hosts[1:11]
    assert list_heavy_check_peers(hosts, "h30") == ("h31", "h32", *hosts[:8])
    assert [sum(h in list_heavy_check_peers(hosts, other) for other in hosts) for h in hosts] == [10] * 33


def test_diagnoses_format_as_one_line_and_check_details_are_sanitized_and_truncated():
    assert Cause("r", "a -> b", "it is cut", "mend it").summary == "a -> b: it is cut: mend it"
    assert Cause("r", "a", "cut", "mend it", ("m#1", "m#2")).summary == "a: cut (m#1, m#2): mend it"
    assert format_verdict_detail(None) == "not measured"
    assert format_verdict_detail(Verdict(False, "\x1b[31mno")) == "[31mno"
    assert len(format_verdict_detail(Verdict(False, "x" * 999))) == 100


def test_connectivity_proof_with_single_host_neither_passes_nor_fails():
    alone = make_proof_matrix(hosts=("a",))
    assert (alone.green, alone.failed, alone.red) == (False, False, ())
    assert alone.summary == "nothing was proven between hosts: a is the only one here"
    assert make_proof_matrix(make_proof_pair("a", "b"), make_proof_pair("b", "a")).summary == "proven"
    assert make_proof_matrix(make_proof_pair("a", "b")).summary == "NOT proven"


def test_pair_skipped_in_large_fleet_neither_passes_nor_fails():
    """As with `--check mtu`, which each host makes with its neighbours alone."""
    left = make_proof_pair("b", "a", wanted=())
    found = make_proof_matrix(make_proof_pair("a", "b", wanted=("mtu",)), left)
    assert (left.green, left.failed, found.red) == (False, (), ())
    assert found.green
    assert not make_proof_matrix(make_proof_pair("a", "b", wanted=()), left).green
