"""The reports of `overweave check` agree with each other, say why they are red, and stay small."""

from __future__ import annotations

import io
import re
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from prometheus_client.parser import text_string_to_metric_families
from tests.unit.cli.report.checks import (
    make_all_broken_verdict,
    make_broken_verdict,
    make_healthy_verdict,
    make_hostile_verdict,
)
from tests.unit.cli.report.fleets import (
    HOSTILE_STRINGS,
    LEAK_MESSAGE,
    LEAKED_TRAFFIC,
    REPORT_TIME,
    make_encrypted_proof,
    make_fleet_proof,
)
from tests.unit.cli.report.proof.test_html import ParsedPage

from overweave.agent.model.host_health import UNANSWERED
from overweave.agent.model.visits import Answer, Visit
from overweave.agent.monitor import state
from overweave.checks.proof.matrix import EncryptionTraffic, IsolationResult
from overweave.cli.report.check import check_junit, check_metrics, check_page, check_text
from overweave.cli.report.proof import prometheus
from overweave.cli.report.terminal import SafeConsole
from overweave.core.findings import error, warning


def render_verdict_text(verdict, render=check_text.render_verdict):
    file = io.StringIO()
    SafeConsole(file=file, width=10_000).print(render(verdict))
    return file.getvalue()


def find_junit_outcomes(verdict, tag, not_asked=()):
    """Return the JUnit elements with this ``tag``, keyed by suite name and case name."""
    root = ElementTree.fromstring(
        check_junit.render_check_junit(verdict, "shop", REPORT_TIME, not_asked).encode()
    )
    return {
        (suite.get("name"), case.get("name")): element
        for suite in root
        for case in suite
        for element in case.iter(tag)
    }


def parse_metric_families(text):
    return {family.name.removeprefix("overweave_"): family for family in text_string_to_metric_families(text)}


def collect_check_metrics(verdict):
    found = parse_metric_families(check_metrics.format_check_metrics(verdict, "shop", REPORT_TIME))
    return {
        name: [(sample.labels, sample.value) for sample in family.samples] for name, family in found.items()
    }


def render_verdict_page(verdict):
    return check_page.render_check_page(verdict, verdict.proof, REPORT_TIME)


def test_healthy_fleet_passes_in_text_junit_and_metrics():
    assert render_verdict_text(make_healthy_verdict()).endswith(
        "\nhealthy: 6 probes of 3 containers on 3 hosts passed\n"
    )
    assert find_junit_outcomes(make_healthy_verdict(), "failure") == {}
    assert {suite for suite, _ in find_junit_outcomes(make_healthy_verdict(), "skipped")} == {
        "egress",
        "ports",
    }
    found = collect_check_metrics(make_healthy_verdict())
    assert found["healthy"] == [({"network": "shop"}, 1)]
    assert found["check_timestamp_seconds"] == [({"network": "shop"}, REPORT_TIME.timestamp())]
    assert not {"probe_failed", "check_error", "check_incomplete"} & set(found)


def test_failure_is_explained_in_text_junit_and_metrics():
    explanation = [
        "peers.reach to web (host2): 1 probe",
        "web (host1) -> web (host2) on shop: no answer from 10.211.0.8:80",
        "last hop: it left eth0",
        "probable cause: host1: the FDB entry of web is missing (see the findings)",
        "differs: only on host2: a rule",
    ]
    assert render_verdict_text(make_broken_verdict()).startswith(
        "FAILED  " + "\n        ".join(explanation) + "\n"
    )
    failures = find_junit_outcomes(make_broken_verdict(), "failure")
    assert list(failures) == [("peers", "host2"), ("findings", "host1"), ("verdict", "healthy")]
    assert failures["peers", "host2"].text == "\n  ".join(explanation)
    skipped = {
        case: element.get("message")
        for case, element in find_junit_outcomes(make_broken_verdict(), "skipped").items()
    }
    assert skipped["names", "host1"] == "accepted"
    assert skipped["peers", "host1"] == "its probes fail because of another host"
    found = collect_check_metrics(make_broken_verdict())
    assert found["healthy"] == [({"network": "shop"}, 0)]
    ((labels, _),) = found["probe_failed"]
    assert (labels["check"], labels["source_host"], labels["target_host"]) == (
        "peers.reach",
        "host1",
        "host2",
    )
    assert found["check_error"] == [({"network": "shop", "check": "forwarding.entries", "where": "host1"}, 1)]
    assert [value for _, value in found["check_findings"]] == [1, 3, 0]


@pytest.mark.parametrize(
    ("proof", "reason"),
    [
        (make_encrypted_proof(host2=LEAKED_TRAFFIC), f"not encrypted: host2: {LEAK_MESSAGE}"),
        (
            make_encrypted_proof(host2=EncryptionTraffic()),
            "not encrypted: host2: no encrypted packet left it",
        ),
        (
            make_fleet_proof(3, isolation=(IsolationResult("host2", "db on inner", "db"),)),
            "not isolated: host2 reaches db on",
        ),
        (make_fleet_proof(3, lambda a, b: a == "host2" and {"red": ("mtu",)}), "host2 -> host1 fails mtu"),
    ],
)
def test_reports_explain_failed_connectivity_proof_even_if_diagnosis_found_nothing(proof, reason):
    verdict = make_healthy_verdict(proof=proof)
    assert reason in render_verdict_text(verdict)
    assert render_verdict_text(verdict).endswith("\nNOT healthy: the proof is red\n")
    assert reason in find_junit_outcomes(verdict, "failure")["proof", "host2"].text
    assert reason.replace(">", "\\u003e") in render_verdict_page(verdict)
    assert collect_check_metrics(verdict)["check_proof_green"][0][1] == 0


def test_fix_hints_use_invoked_program_name():
    assert "`overweave repair`" in render_verdict_page(make_broken_verdict())
    assert (
        "fix: `overweave repair`"
        in find_junit_outcomes(make_broken_verdict(), "failure")["findings", "host1"].text
    )


def test_junit_cases_of_unreachable_host_are_failed_or_skipped_never_passed():
    silent = error("host.silent", "it was not asked", host="host4")
    verdict = make_healthy_verdict(hosts=(*make_healthy_verdict().hosts, "host4"), findings=(silent,))
    assert list(find_junit_outcomes(verdict, "failure", ["host4"])) == [
        ("findings", "host4"),
        ("verdict", "healthy"),
    ]
    found = parse_metric_families(
        check_metrics.format_check_metrics(verdict, "shop", REPORT_TIME, reason="unreachable")
    )
    assert [found[name].samples[0].value for name in ("healthy", "check_proof_green")] == [0, 0]
    skipped = find_junit_outcomes(verdict, "skipped", ["host4"])
    assert [element.get("message") for (_, host), element in skipped.items() if host == "host4"] == [
        "not measured"
    ] * 5


def add_sites(verdict, *, is_accepted=False):
    """Return a verdict in which the first host has a site that fails, and a listed one that passes."""
    site = Visit("shop", "web", "shop-web-4", "id", "0.0.0.0", 80, 80, "http", has_answered=True)
    listed = site._replace(scheme="https", port=443, name="shop.test", is_listed=True)
    visits = [site._replace(answer=Answer(502)), listed._replace(answer=Answer(200, expiry=4e9))]
    found = replace(
        error(UNANSWERED, "it answers 502", host="host1"), containers=("shop-web-1", "shop-web-4")
    )
    findings = verdict.findings if is_accepted else (*verdict.findings, found)
    return replace(verdict, findings=findings, visits={"host1": visits})


@pytest.mark.parametrize(("is_accepted", "failing"), [(False, {"http://host1/": 0}), (True, {})])
def test_metrics_name_each_site_unless_its_error_is_accepted(is_accepted, failing):
    verdict = add_sites(make_healthy_verdict(), is_accepted=is_accepted)
    found = parse_metric_families(check_metrics.format_check_metrics(verdict, "shop", REPORT_TIME))
    assert {s.labels["url"]: s.value for s in found["visit_ok"].samples} == {
        "https://shop.test/": 1,
        **failing,
    }
    assert [sample.value for sample in found["certificate_expiry_timestamp_seconds"].samples] == [4e9]


def test_check_metric_definitions_do_not_conflict_with_other_prometheus_exports():
    broken = add_sites(make_broken_verdict())
    broken = replace(broken, findings=(*broken.findings, error("placement.crashing", "web keeps crashing")))
    check_families = parse_metric_families(
        check_metrics.format_check_metrics(broken, "shop", REPORT_TIME, reason="unreachable")
    )
    monitor = parse_metric_families(
        state.format_monitor_metrics(
            state.MonitorState("a").apply_round(make_broken_verdict().probed.results, 1, 1, 1)
        )
    )
    assert {f"overweave_{name}" for name in check_families} == set(check_metrics.METRICS)
    assert not set(check_metrics.METRICS) & set(prometheus.METRICS)
    assert "healthy" in check_families.keys() & monitor.keys()
    for name in check_families.keys() & monitor.keys():
        assert (check_families[name].documentation, check_families[name].type) == (
            monitor[name].documentation,
            monitor[name].type,
        )
    assert not any("host" in sample.labels for family in check_families.values() for sample in family.samples)


@pytest.mark.parametrize("word", HOSTILE_STRINGS)
def test_hostile_strings_are_escaped_in_every_format(word):
    verdict = make_hostile_verdict(word)
    assert render_verdict_text(verdict).splitlines()[-1] == verdict.summary
    assert ("verdict", "healthy") in find_junit_outcomes(verdict, "failure")
    assert set(collect_check_metrics(verdict)) == set(collect_check_metrics(make_hostile_verdict("tame")))
    shown = ParsedPage(render_verdict_page(verdict).encode().decode())
    assert shown.elements == ParsedPage(render_verdict_page(make_hostile_verdict("tame"))).elements
    assert not re.search(r"[<>&]", shown.raw[1])


def test_reports_stay_small_when_1000_hosts_fail():
    large = make_all_broken_verdict(1000)
    assert (
        sum(map(len, collect_check_metrics(large).values()))
        == sum(map(len, collect_check_metrics(make_all_broken_verdict(50)).values()))
        < 70
    )
    assert len(render_verdict_text(large).splitlines()) < 80
    assert len(render_verdict_page(large)) < 70_000
    assert len(check_junit.render_check_junit(large, "shop", REPORT_TIME)) < 2000 * len(large.hosts)


def test_metrics_keep_rare_failure_when_another_failure_has_many_failed_probes():
    (failure,) = make_broken_verdict().failures
    many = tuple(failure.results[0]._replace(source=f"web{number}") for number in range(100))
    last = replace(failure, results=(failure.results[0]._replace(source="db"),))
    found = collect_check_metrics(
        replace(make_broken_verdict(), failures=(replace(failure, results=many), last))
    )
    assert "db" in [labels["container"] for labels, _ in found["probe_failed"]]


def test_summary_leaves_out_only_the_counts_of_a_healthy_check():
    healthy = make_healthy_verdict(findings=(warning("disk", "the disk is nearly full"),))
    assert render_verdict_text(healthy, check_text.summarize_verdict).splitlines() == [
        "WARNING all hosts: the disk is nearly full",
        healthy.summary,
    ]
    broken = make_broken_verdict()
    assert render_verdict_text(broken, check_text.summarize_verdict) == render_verdict_text(broken)
