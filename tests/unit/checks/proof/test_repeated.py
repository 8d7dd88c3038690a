"""Merging repeated proofs: a check that fails in any run fails overall."""

from __future__ import annotations

from dataclasses import replace

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import (
    OVERLAY_CHECKS,
    Cause,
    EncryptionTraffic,
    IsolationResult,
    OutsideReachResult,
    PairResult,
    VxlanEvidence,
)
from overweave.checks.proof.repeated import merge_matrices

from .test_matrix import make_proof_matrix, make_proof_pair


def make_proof(*pairs, sent=5, seconds=1.0, **more):
    pairs = pairs or (make_proof_pair("a", "b"), make_proof_pair("b", "a"))
    evidence = {name: VxlanEvidence(256, f"10.0.0.{n}", sent, 2 * sent) for n, name in enumerate("ab")}
    return replace(make_proof_matrix(*pairs), evidence=evidence, seconds=seconds, **more)


def test_merging_a_single_connectivity_proof_run_returns_it_unchanged():
    first = make_proof(causes=(Cause("r", "a", "x", "y"),))
    assert merge_matrices([first]) is first


def test_merging_passed_connectivity_proof_runs_sums_durations_and_packet_counts():
    found = merge_matrices(
        [make_proof(sent=5, seconds=1.0), make_proof(sent=7, seconds=2.5), make_proof(sent=0, seconds=0.5)]
    )
    assert found.green
    assert found.seconds == 4.0
    assert found.evidence["b"] == VxlanEvidence(256, "10.0.0.1", 12, 24)
    assert found.pair("a", "b").checks["tcp"] == Verdict(True, "x")


def test_check_that_failed_in_any_run_stays_failed_and_says_in_how_many_runs():
    bad = make_proof(
        make_proof_pair("a", "b", red=("tcp",)),
        make_proof_pair("b", "a"),
        causes=(Cause("r", "a", "x", "y"),),
    )
    for runs, times in (
        ((make_proof(), bad, make_proof()), 1),
        ((bad, make_proof(), bad), 2),
        ((bad, bad), 2),
    ):
        found = merge_matrices(runs)
        assert [(p.source, p.failed) for p in found.red] == [("a", ("tcp",))]
        assert found.pair("a", "b").checks["tcp"].detail == f"failed in {times} of {len(runs)} runs: y"
        assert found.causes == ()


def test_merging_runs_sums_packet_counts_and_flags_any_run_without_encrypted_packets():
    def runs(*sent):
        return merge_matrices([make_proof(encryption="ESP", traffic={"a": traffic}) for traffic in sent])

    good, leak = EncryptionTraffic(0, 5), EncryptionTraffic(2, 1, ("x",))
    assert (runs(good, good).green, runs(good, good).traffic) == (True, {"a": EncryptionTraffic(0, 10)})
    assert runs(good, leak, leak).traffic == {"a": EncryptionTraffic(4, 7, ("x",))}
    assert (
        runs(good, EncryptionTraffic(), good).traffic["a"].wrong
        == "no encrypted packet left it in 1 of 3 runs"
    )
    assert runs(EncryptionTraffic(), EncryptionTraffic()).traffic == {"a": EncryptionTraffic()}


def test_check_without_result_in_any_run_counts_as_failed_in_merged_result():
    lost = make_proof(
        make_proof_pair("a", "b", missing=OVERLAY_CHECKS), make_proof_pair("b", "a", missing=("udp",))
    )
    found = merge_matrices([make_proof(), lost])
    assert found.pair("a", "b").failed == OVERLAY_CHECKS
    assert found.pair("b", "a").checks["udp"] == Verdict(False, "not measured in 1 of 2 runs")
    never = merge_matrices([lost, lost])
    assert never.pair("a", "b").checks == {}
    bad = make_proof(make_proof_pair("a", "b", red=("udp",)), make_proof_pair("b", "a", red=("udp",)))
    detail = merge_matrices([make_proof(), lost, bad]).pair("b", "a").checks["udp"].detail
    assert detail == "failed in 2 of 3 runs: y"


def test_merged_test_runs_report_median_latency_and_mean_packet_loss():
    runs = [
        make_proof(make_proof_pair("a", "b", trip=t, loss=x), make_proof_pair("b", "a"))
        for t, x in ((9.0, 0.0), (1.0, 0.3), (2.0, 0.3))
    ]
    icmp = merge_matrices(runs).pair("a", "b").checks["icmp"]
    assert (icmp.milliseconds, round(icmp.loss, 3)) == (2.0, 0.2)
    assert merge_matrices(runs).pair("b", "a").checks["icmp"].milliseconds is None


def test_underlay_failure_in_any_run_survives_merge():
    found = merge_matrices(
        [
            make_proof(make_proof_pair("a", "b", under=())),
            make_proof(make_proof_pair("a", "b", under=("mtu",))),
        ]
    )
    assert found.pair("a", "b").underlay_failed == ("mtu",)


def test_network_isolation_breach_in_any_run_fails_merged_result():
    def tried(*ends):
        return tuple(IsolationResult(a, "x", reached) for a, reached in ends)

    runs = [
        make_proof(isolation=tried(("a", ""), ("b", ""))),
        make_proof(isolation=tried(("b", "x"))),
        make_proof(isolation=tried(("a", ""), ("b", ""))),
    ]
    found = merge_matrices(runs)
    assert found.isolation == tried(("a", ""), ("b", "x"))
    assert not found.green
    assert merge_matrices(
        [make_proof(isolation=tried(("a", "x"))), make_proof(isolation=tried(("b", "")))]
    ).isolation == tried(("a", "x"), ("b", ""))


def test_pair_absent_from_later_runs_keeps_first_result():
    assert merge_matrices([make_proof(), make_proof(PairResult("a", "b", {}))]).pair("b", "a").green


def test_external_target_unreachable_in_any_run_fails_merged_result():
    ok, bad = (OutsideReachResult("a", "b (10.0.0.2)", reached, wanted=True) for reached in (True, False))
    for runs in ([ok, bad], [bad, ok]):
        found = merge_matrices([make_proof(outside=(run,)) for run in runs])
        assert (found.outside, found.green) == ((bad,), False)
    assert merge_matrices([make_proof(outside=(ok,)), make_proof(outside=(ok,))]).green
