"""The egress of a deployment is in each report of its proof."""

from __future__ import annotations

import io
from xml.etree import ElementTree

from tests.unit.cli.report.fleets import REPORT_TIME, make_egress_proof
from tests.unit.cli.report.proof.test_prometheus import collect_proof_metrics, get_metric_value
from tests.unit.cli.report.test_data import VALIDATOR, round_trip_proof_json

from overweave.cli.report.proof.junit import format_proof_junit
from overweave.cli.report.proof.matrix import matrix
from overweave.cli.report.terminal import SafeConsole


def test_text_report_shows_egress_counts_and_causes():
    file = io.StringIO()
    SafeConsole(file=file, width=1000).print(matrix(make_egress_proof()))
    assert "\ncause: host1: its anchor container can't reach db:5432: a reset\n" in file.getvalue()
    assert "\negress from the anchors: 1 failed, 1 passed, 1 accepted\n" in file.getvalue()
    assert "\negress was not measured on host4: no Python\n" in file.getvalue()


def test_json_report_lists_failed_egress_probe_and_marks_whole_run_as_failed():
    proof = round_trip_proof_json(make_egress_proof())
    VALIDATOR.validate(proof)
    assert proof["green"] is False
    assert proof["egress"][0] == {"from": "host1", "to": "db:5432", "state": "failed", "detail": "a reset"}


def test_junit_report_has_egress_case_per_host():
    suite = ElementTree.fromstring(format_proof_junit(make_egress_proof(), REPORT_TIME)).find(
        "testsuite[@name='egress']"
    )
    assert [
        [(outcome.tag, outcome.get("message")) for outcome in case] for case in suite.iter("testcase")
    ] == [
        [("failure", "a reset")],
        [],
        [("skipped", "accepted: no answer")],
        [("skipped", "unmeasured: no Python")],
    ]


def test_metrics_omit_egress_probes_that_were_unmeasured_or_allowed_to_fail():
    found = collect_proof_metrics(make_egress_proof())
    assert [get_metric_value(found, "egress_ok", source=f"host{n}", target="db:5432") for n in (1, 2)] == [
        0,
        1,
    ]
    assert sum(name == "overweave_egress_ok" for name, _ in found) == 2
    assert get_metric_value(found, "proof_green") == 0
