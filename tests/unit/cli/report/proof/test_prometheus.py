"""Metrics: read by Prometheus' own parser, and nothing in them that the textfile collector refuses."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest
from prometheus_client.parser import text_string_to_metric_families
from tests.unit.cli.report.fleets import (
    HOSTILE_STRINGS,
    LEAKED_TRAFFIC,
    REPORT_TIME,
    make_encrypted_proof,
    make_fleet_proof,
    make_hostile_proof,
    make_pair,
    make_two_fault_proof,
)

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import Matrix, PairResult
from overweave.cli.report.proof.prometheus import METRICS, format_proof_metrics


def collect_proof_metrics(result):
    """Render and validate a proof's metrics, and return their values keyed by metric name and labels."""
    text = format_proof_metrics(result, REPORT_TIME)
    assert text.endswith("\n")
    found = {}
    for family in text_string_to_metric_families(text):
        assert family.type == "gauge"
        assert family.documentation == METRICS[family.name]
        for sample in family.samples:
            assert sample.name == family.name
            assert sample.timestamp is None
            key = (sample.name, frozenset(sample.labels.items()))
            assert key not in found, "the collector refuses a file with a series that is there twice"
            found[key] = sample.value
    return found


def get_metric_value(found, name, **labels):
    return found[f"overweave_{name}", frozenset(({"network": "overweave"} | labels).items())]


def test_passed_connectivity_proof_exports_per_host_pair_and_summary_metrics():
    found = collect_proof_metrics(make_fleet_proof(3))
    assert Counter(name for name, _ in found) == {
        "overweave_check_ok": 6 * 12,
        "overweave_round_trip_seconds": 6 * 3,
        "overweave_loss_ratio": 6 * 2,
        "overweave_pair_green": 6,
        "overweave_proof_green": 1,
        "overweave_proof_seconds": 1,
        "overweave_proof_timestamp_seconds": 1,
    }
    assert get_metric_value(found, "proof_green") == 1
    assert get_metric_value(found, "proof_seconds") == 0.8
    assert get_metric_value(found, "proof_timestamp_seconds") == 1773480413


def test_failed_pairs_and_checks_export_zero():
    found = collect_proof_metrics(make_two_fault_proof(25))
    assert get_metric_value(found, "proof_green") == 0
    assert get_metric_value(found, "pair_green", source="host1", target="host7") == 0
    assert get_metric_value(found, "pair_green", source="host1", target="host2") == 1
    ends = {"source": "host14", "target": "host19"}
    assert get_metric_value(found, "check_ok", plane="overlay", check="mtu", **ends) == 0
    assert get_metric_value(found, "check_ok", plane="underlay", check="mtu", **ends) == 1
    slow = {"source": "host3", "target": "host22", "plane": "overlay", "check": "icmp"}
    assert get_metric_value(found, "round_trip_seconds", **slow) == pytest.approx(0.041)
    assert get_metric_value(found, "loss_ratio", **slow) == 0.12


def test_packets_of_an_encrypted_overlay_are_counted():
    found = collect_proof_metrics(make_encrypted_proof(host2=LEAKED_TRAFFIC))
    assert [get_metric_value(found, "packets_in_clear", host=f"host{n}") for n in (1, 2)] == [0, 37]
    assert [get_metric_value(found, "packets_encrypted", host=f"host{n}") for n in (1, 2)] == [140, 5]
    assert get_metric_value(found, "proof_green") == 0


def test_exported_series_cover_only_requested_checks_including_those_without_result():
    red = PairResult("host1", "host2", {}, wanted=("dns",))
    found = collect_proof_metrics(
        replace(make_fleet_proof(2), pairs=(red, make_pair("host2", "host1", wanted=("icmp",))))
    )
    exported = {
        (dict(labels)["source"], dict(labels)["check"]) for name, labels in found if name.endswith("_ok")
    }
    assert exported >= {("host1", "dns"), ("host2", "icmp")}
    assert ("host1", "icmp") not in exported
    assert ("host2", "dns") not in exported


def test_nan_and_infinity_are_not_exported():
    odd = {"icmp": Verdict(True, "x", float("nan"), float("inf"))}
    found = collect_proof_metrics(
        replace(make_fleet_proof(2), pairs=(PairResult("host1", "host2", odd, wanted=("icmp",)),), seconds=-1)
    )
    assert {name for name, _ in found} & {"overweave_round_trip_seconds", "overweave_loss_ratio"} == set()


def test_host_pair_measured_twice_exports_only_the_worse_result():
    both = (make_pair("host1", "host2"), make_pair("host1", "host2", red=("dns",)))
    for pairs in (both, both[::-1]):
        found = collect_proof_metrics(replace(make_fleet_proof(2), pairs=pairs))
        assert get_metric_value(found, "pair_green", source="host1", target="host2") == 0


@pytest.mark.parametrize("word", HOSTILE_STRINGS)
def test_hostile_strings_make_valid_labels(word):
    found = collect_proof_metrics(make_hostile_proof(word))
    assert Counter(name for name, _ in found)["overweave_pair_green"] == 2


def test_quotes_and_backslashes_in_labels_survive_round_trip():
    word = 'C:\\new "quote" \\'
    assert {dict(labels)["network"] for _, labels in collect_proof_metrics(make_hostile_proof(word))} == {
        word
    }


def test_connectivity_result_without_hosts_exports_only_summary_metrics():
    assert {name for name, _ in collect_proof_metrics(Matrix("overweave", (), (), {}))} == {
        "overweave_proof_green",
        "overweave_proof_seconds",
        "overweave_proof_timestamp_seconds",
    }
