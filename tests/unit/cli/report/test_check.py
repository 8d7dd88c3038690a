"""The reports of `fab check` agree with each other, say why they are red, and stay small."""

from __future__ import annotations

import io
import re
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from prometheus_client.parser import text_string_to_metric_families
from tests.unit.cli.report.checks import all_broken, broken, healthy, hostile_check
from tests.unit.cli.report.fleets import AT, HOSTILE, LEAK, LEAKS, encrypted, fleet
from tests.unit.cli.report.test_html import Page

from overweave.agent import monitor_state
from overweave.cli import called_as
from overweave.cli.report import check_junit, check_metrics, check_page, check_text, prometheus
from overweave.cli.report.terminal import SafeConsole
from overweave.core.findings import error
from overweave.overlay.proof.matrix import Isolation, Traffic


def printed(verdict):
    file = io.StringIO()
    SafeConsole(file=file, width=10_000).print(check_text.verdict(verdict))
    return file.getvalue()


def outcomes(verdict, tag, not_asked=()):
    """The tests that have a ``tag``, by suite and name."""
    root = ElementTree.fromstring(check_junit.document(verdict, "shop", AT, not_asked).encode())
    return {
        (suite.get("name"), case.get("name")): it for suite in root for case in suite for it in case.iter(tag)
    }


def families(text):
    return {family.name.removeprefix("overweave_"): family for family in text_string_to_metric_families(text)}


def metrics(verdict):
    found = families(check_metrics.metrics(verdict, "shop", AT))
    return {name: [(sample.labels, sample.value) for sample in it.samples] for name, it in found.items()}


def page(verdict):
    return check_page.page(verdict, verdict.proof, AT)


def test_a_healthy_fleet():
    assert printed(healthy()).endswith("\nhealthy: 6 probes of 3 containers on 3 hosts passed\n")
    assert outcomes(healthy(), "failure") == {}
    assert {suite for suite, _ in outcomes(healthy(), "skipped")} == {"egress", "ports"}
    found = metrics(healthy())
    assert found["healthy"] == [({"network": "shop"}, 1)]
    assert found["check_timestamp_seconds"] == [({"network": "shop"}, AT.timestamp())]
    assert not {"probe_failed", "check_error", "check_incomplete"} & set(found)


def test_a_failure_has_its_explanation_in_each_format():
    explanation = [
        "peers.reach to web (host2): 1 probe",
        "web (host1) -> web (host2) on shop: no answer from 10.211.0.8:80",
        "last hop: it left eth0",
        "probable cause: host1: the FDB entry of web is missing (see the findings)",
        "differs: only on host2: a rule",
    ]
    assert printed(broken()).startswith("FAILED  " + "\n        ".join(explanation) + "\n")
    failures = outcomes(broken(), "failure")
    assert list(failures) == [("peers", "host2"), ("findings", "host1"), ("verdict", "healthy")]
    assert failures["peers", "host2"].text == "\n  ".join(explanation)
    skipped = {case: it.get("message") for case, it in outcomes(broken(), "skipped").items()}
    assert skipped["names", "host1"] == "accepted"
    assert skipped["peers", "host1"] == "its probes fail because of another host"
    found = metrics(broken())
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
        (encrypted(host2=LEAK), f"not encrypted: host2: {LEAKS}"),
        (encrypted(host2=Traffic()), "not encrypted: host2: no encrypted packet left it"),
        (fleet(3, isolation=(Isolation("host2", "db on inner", "db"),)), "not isolated: host2 reaches db on"),
        (fleet(3, lambda a, b: a == "host2" and {"red": ("mtu",)}), "host2 -> host1 fails mtu"),
    ],
)
def test_a_red_proof_says_why_without_a_finding(proof, reason):
    verdict = healthy(proof=proof)
    assert reason in printed(verdict)
    assert printed(verdict).endswith("\nNOT healthy: the proof is red\n")
    assert reason in outcomes(verdict, "failure")["proof", "host2"].text
    assert reason.replace(">", "\\u003e") in page(verdict)
    assert metrics(verdict)["check_proof_green"][0][1] == 0


def test_remedies_name_the_program_that_was_typed():
    with called_as.called("overweave"):
        assert "`overweave repair`" in page(broken())
        assert "fix: `overweave repair`" in outcomes(broken(), "failure")["findings", "host1"].text


def test_a_host_that_was_not_asked_passes_no_test():
    silent = error("host.silent", "it was not asked", host="host4")
    verdict = healthy(hosts=(*healthy().hosts, "host4"), findings=(silent,))
    assert list(outcomes(verdict, "failure", ["host4"])) == [("findings", "host4"), ("verdict", "healthy")]
    found = families(check_metrics.metrics(verdict, "shop", AT, reason="unreachable"))
    assert [found[name].samples[0].value for name in ("healthy", "check_proof_green")] == [0, 0]
    skipped = outcomes(verdict, "skipped", ["host4"])
    assert [it.get("message") for (_, host), it in skipped.items() if host == "host4"] == ["not measured"] * 5


def test_its_metrics_fit_into_one_folder_with_those_of_a_monitor_and_a_proof():
    own = families(check_metrics.metrics(broken(), "shop", AT, reason="unreachable"))
    monitor = families(
        monitor_state.metrics(monitor_state.State("a").after(broken().probed.results, 1, 1, 1))
    )
    assert {f"overweave_{name}" for name in own} == set(check_metrics.METRICS)
    assert not set(check_metrics.METRICS) & set(prometheus.METRICS)
    assert "healthy" in own.keys() & monitor.keys()
    for name in own.keys() & monitor.keys():
        assert (own[name].documentation, own[name].type) == (monitor[name].documentation, monitor[name].type)
    assert not any("host" in sample.labels for family in own.values() for sample in family.samples)


@pytest.mark.parametrize("word", HOSTILE)
def test_words_of_hosts_stay_text(word):
    verdict = hostile_check(word)
    assert printed(verdict).splitlines()[-1] == verdict.summary
    assert ("verdict", "healthy") in outcomes(verdict, "failure")
    assert set(metrics(verdict)) == set(metrics(hostile_check("tame")))
    shown = Page(page(verdict).encode().decode())
    assert shown.elements == Page(page(hostile_check("tame"))).elements
    assert not re.search(r"[<>&]", shown.raw[1])


def test_a_large_fleet_in_which_everything_fails():
    large = all_broken(1000)
    assert sum(map(len, metrics(large).values())) == sum(map(len, metrics(all_broken(50)).values())) < 70
    assert len(printed(large).splitlines()) < 80
    assert len(page(large)) < 70_000
    assert len(check_junit.document(large, "shop", AT)) < 2000 * len(large.hosts)


def test_a_probe_of_each_failure_is_among_the_metrics():
    (failure,) = broken().failures
    many = tuple(failure.results[0]._replace(source=f"web{number}") for number in range(100))
    last = replace(failure, results=(failure.results[0]._replace(source="db"),))
    found = metrics(replace(broken(), failures=(replace(failure, results=many), last)))
    assert "db" in [labels["container"] for labels, _ in found["probe_failed"]]
