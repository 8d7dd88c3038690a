"""The symptoms (signs) that are derived from a directed pair's verdicts for the diagnosis rules."""

from __future__ import annotations

import pytest

from overweave.checks.proof.matrix import OVERLAY_CHECKS, UNDERLAY_CHECKS, PairResult
from overweave.checks.proof.signs import (
    FDB_MISSING,
    FDB_RIGHT,
    FDB_WRONG,
    LOSSY,
    SILENT,
    UNDERLAY_DEAD,
    UNSEEN,
    DiagnosisContext,
    collect_pair_signs,
)

from .test_matrix import make_proof_matrix, make_proof_pair

VTEPS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}


def derive_signs(forward, back=None, **context):
    proof_matrix = make_proof_matrix(forward, *([back] if back else ()))
    return collect_pair_signs(forward, proof_matrix, DiagnosisContext(VTEPS, **context))


def test_diagnosis_input_has_a_pass_or_fail_marker_for_each_requested_check():
    assert derive_signs(make_proof_pair("a", "b", red=("tcp",), missing=("mtu",))) == {
        *("+dns", "+icmp", "+udp", "+connect", "-tcp", "-mtu", "+vxlan")
    }
    assert derive_signs(make_proof_pair("a", "b", wanted=("icmp", "udp"))) == {"+icmp", "+udp"}


def test_diagnosis_input_for_host_pair_includes_underlay_and_reverse_direction_results():
    found = derive_signs(
        make_proof_pair("a", "b", under=("mtu",)),
        make_proof_pair("b", "a", red=("udp",), under=("udp-4789",)),
    )
    assert {s for s in found if "u:" in s or "back" in s} == {
        *("+u:icmp", "-u:mtu", "+u:udp-4789", "+u:tcp-7946", "+u:udp-7946"),
        *("-back udp", "-back u:udp-4789"),
    }
    assert UNDERLAY_DEAD not in found
    assert UNDERLAY_DEAD in derive_signs(make_proof_pair("a", "b", under=UNDERLAY_CHECKS))


@pytest.mark.parametrize(
    ("row", "sign"), [("10.0.0.2", FDB_RIGHT), ("10.0.0.3", FDB_WRONG), ("", FDB_MISSING), (None, None)]
)
def test_fdb_entry_is_classified_as_right_wrong_or_missing(row, sign):
    rows = {("b", "a"): "10.9.9.9"} | ({("a", "b"): row} if row is not None else {})
    found = derive_signs(make_proof_pair("a", "b"), fdb=rows) & {FDB_RIGHT, FDB_WRONG, FDB_MISSING}
    assert found == ({sign} if sign else set())


def test_diagnosis_input_flags_packet_loss_gossip_partition_and_unresponsive_host():
    assert LOSSY in derive_signs(make_proof_pair("a", "b", loss=0.05))
    assert LOSSY not in derive_signs(make_proof_pair("a", "b", loss=0.04)), "one of 25 is no rate"
    assert LOSSY not in derive_signs(make_proof_pair("a", "b", red=("icmp",), loss=1.0))
    for unseen in ({"a": ("b",)}, {"b": ("c", "a")}):
        assert UNSEEN in derive_signs(make_proof_pair("a", "b"), unseen=unseen)
    assert UNSEEN not in derive_signs(make_proof_pair("a", "b"), unseen={"a": ("c",), "c": ("a", "b")})
    for lost in ({"a": "x"}, {"b": "x"}):
        assert SILENT in derive_signs(make_proof_pair("a", "b"), lost=lost)
    assert SILENT not in derive_signs(make_proof_pair("a", "b"), lost={"c": "x"})
    nothing = tuple(c for c in OVERLAY_CHECKS if c != "vxlan")
    assert SILENT in derive_signs(make_proof_pair("a", "b", missing=nothing))
    assert SILENT in derive_signs(PairResult("a", "b", {}, wanted=("vxlan",)))
    assert SILENT not in derive_signs(make_proof_pair("a", "b", wanted=("vxlan",), red=("vxlan",)))


@pytest.mark.parametrize(
    ("wanted", "red", "sign"),
    [
        (("icmp", "tcp"), ("icmp", "tcp"), "-udp"),
        (("icmp", "tcp"), ("icmp",), "+udp"),
        (("icmp",), ("icmp",), "-udp"),
        (("connect",), ("connect",), "-udp"),
        (("icmp", "mtu"), ("mtu",), "+udp"),
        (("mtu",), ("mtu",), None),
        (("tcp",), ("tcp",), None),
        (("tcp", "vxlan"), ("tcp", "vxlan"), None),
        (("vxlan",), ("vxlan",), "-udp"),
        (("vxlan",), (), None),
        (("dns",), ("dns",), None),
        (("udp", "icmp"), ("icmp",), "+udp"),
        (("udp", "icmp"), ("udp",), "-udp"),
    ],
)
def test_udp_reachability_is_inferred_from_other_checks_when_udp_check_is_skipped(wanted, red, sign):
    found = derive_signs(
        make_proof_pair("a", "b", wanted=wanted, red=red), make_proof_pair("b", "a", wanted=wanted, red=red)
    )
    assert found & {"+udp", "-udp"} == ({sign} if sign else set())
    assert ("-back udp" in found) is (sign == "-udp")
