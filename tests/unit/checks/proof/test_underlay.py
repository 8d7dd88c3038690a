"""Turning underlay measurements between hosts into verdicts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import UNDERLAY_CHECKS
from overweave.checks.proof.underlay import find_narrow_path_mtus, judge_underlay
from overweave.remote.facts.between.paths import MeasuredPath, PairFacts, Pings
from overweave.remote.facts.between.report import Port

TCP, UDP = Port("tcp", 7946), Port("udp", 7946)
PING = Pings(10, 10, 1500, 0.25)
FRAMES = Pings(10, 10, 1450, 0.3)
PORTS = {TCP: "ok", UDP: "ok"}
PASSING_VERDICTS = {
    "icmp": Verdict(True, "0.25 ms", 0.25, 0.0),
    "mtu": Verdict(True, "1500"),
    "udp-4789": Verdict(True, "10 of 10 frames, 1450 of 1450 bytes"),
    "tcp-7946": Verdict(True, "answered"),
    "udp-7946": Verdict(True, "answered"),
}


def test_vxlan_verdict_names_nondefault_port():
    path = MeasuredPath(PORTS, PING, FRAMES)
    for frames, expected in (
        (FRAMES, Verdict(True, "10 of 10 frames at UDP 4790, 1450 of 1450 bytes")),
        (Pings(10, 0, 0), Verdict(False, "no VXLAN frame arrived at UDP 4790")),
    ):
        facts = PairFacts(1500, {}, {("a", "b"): replace(path, vxlan=frames)}, 4790)
        assert judge_underlay(facts, ("udp-4789",))["a", "b"] == {"udp-4789": expected}


def judge_path(wanted=UNDERLAY_CHECKS, **path):
    """Return the verdicts for a healthy path from a to b, with the fields in ``path`` overridden."""
    facts = PairFacts(
        1500, {}, {("a", "b"): MeasuredPath(**({"ports": PORTS, "underlay": PING, "vxlan": FRAMES} | path))}
    )
    return judge_underlay(facts, wanted)["a", "b"]


def test_healthy_path_passes_all_requested_checks():
    assert judge_path() == PASSING_VERDICTS
    assert tuple(judge_path()) == UNDERLAY_CHECKS
    assert judge_path(("mtu",)) == {"mtu": PASSING_VERDICTS["mtu"]}
    assert judge_path(()) == {}


@pytest.mark.parametrize(
    ("path", "changed"),
    [
        (
            {"underlay": Pings(30, 24, 1500, 0.5)},
            {"icmp": Verdict(True, "0.5 ms, 20% lost", 0.5, pytest.approx(0.2))},
        ),
        ({"underlay": Pings(10, 12, 1500, None)}, {"icmp": Verdict(True, "no reply", None, 0.0)}),
        ({"underlay": Pings(10, 10, 1420, 0.25)}, {"mtu": Verdict(False, "1420 bytes pass, 1500 don't")}),
        (
            {"underlay": Pings(10, 3, 0, None)},
            {
                "icmp": Verdict(True, "no reply, 70% lost", None, 0.7),
                "mtu": Verdict(False, "no bytes pass, 1500 don't"),
            },
        ),
        ({"vxlan": Pings(10, 0, 0)}, {"udp-4789": Verdict(False, "no VXLAN frame arrived")}),
        ({"vxlan": Pings(10, 4, 1370)}, {"udp-4789": Verdict(True, "4 of 10 frames, 1370 of 1450 bytes")}),
        (
            {"ports": {TCP: "silent", UDP: "ECONNREFUSED"}},
            {"tcp-7946": Verdict(False, "no answer"), "udp-7946": Verdict(False, "ECONNREFUSED")},
        ),
        (
            {"ports": {TCP: "mute", UDP: "ok"}},
            {"tcp-7946": Verdict(False, "connected, and nothing came back")},
        ),
    ],
)
def test_packet_loss_low_mtu_or_closed_port_affects_only_the_matching_check_results(path, changed):
    assert judge_path(**path) == PASSING_VERDICTS | changed


def test_fully_blocked_path_fails_every_check():
    blocked = judge_path(
        underlay=Pings(30, 0, 0, None, "EPERM"), vxlan=Pings(10, 0, 0), ports={TCP: "silent", UDP: "silent"}
    )
    assert [check for check, verdict in blocked.items() if verdict.ok] == []
    assert blocked["icmp"] == Verdict(False, "EPERM", None, 1.0)
    assert judge_path(underlay=Pings(30, 0, 0), vxlan=None)["icmp"].detail == "none of 30 pings arrived"
    assert judge_path(underlay=Pings(0, 0, 0), vxlan=None)["icmp"].loss == 1.0


def test_filtered_icmp_is_ignored_when_vxlan_passes():
    found = judge_path(underlay=Pings(30, 0, 0, None, "EPERM"))
    assert found == {check: verdict for check, verdict in PASSING_VERDICTS.items() if check != "icmp"}
    small = judge_path(underlay=Pings(30, 0, 0), vxlan=Pings(10, 10, 1300))
    assert small["mtu"] == Verdict(False, "1350 bytes pass, 1500 don't")


def test_unmeasured_checks_have_no_verdict():
    assert judge_path(ports={}, underlay=None, vxlan=None) == {}
    assert judge_path(ports={TCP: "ok"}, vxlan=Pings(0, 0, 0)) == {
        c: PASSING_VERDICTS[c] for c in ("icmp", "mtu", "tcp-7946")
    }
    assert judge_underlay(PairFacts(1500), UNDERLAY_CHECKS) == {}


def test_largest_packet_is_reported_only_for_paths_below_mtu():
    paths = {
        ("a", "b"): MeasuredPath(underlay=Pings(10, 10, 1420)),
        ("b", "a"): MeasuredPath(underlay=PING),
        ("a", "c"): MeasuredPath(underlay=Pings(10, 0, 0)),
        ("c", "a"): MeasuredPath(),
    }
    assert find_narrow_path_mtus(PairFacts(1500, {}, paths)) == {("a", "b"): 1420}
