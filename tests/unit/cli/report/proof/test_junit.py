"""Tests of the JUnit report's content, and that Jenkins' schema (junit-10.xsd of its xUnit plugin) allows
it."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from tests.unit.cli.report.fleets import (
    HOSTILE_STRINGS,
    LEAK_MESSAGE,
    LEAKED_TRAFFIC,
    REPORT_TIME,
    VXLAN_CHECKS,
    make_encrypted_proof,
    make_fleet_proof,
    make_hostile_proof,
    make_proof_without_perl,
    make_two_fault_proof,
)

from overweave.checks.proof.matrix import IsolationResult, Matrix
from overweave.cli.report.proof.junit import format_proof_junit

ELEMENTS = {
    "testsuites": ({"name", "time", "tests", "failures", "errors"}, {"testsuite"}),
    "testsuite": (
        {"name", "tests", "failures", "errors", "time", "skipped", "timestamp", "hostname", "package"},
        {"properties", "testcase"},
    ),
    "properties": (set(), {"property"}),
    "property": ({"name", "value"}, set()),
    "testcase": ({"name", "time", "classname"}, {"failure", "skipped"}),
    "failure": ({"type", "message"}, set()),
    "skipped": ({"type", "message"}, set()),
}
"""The attributes and children that the schema allows for each element, as far as a report needs them."""
REQUIRED_ATTRIBUTES = {
    "testsuite": {"name", "tests", "failures", "errors"},
    "testcase": {"name"},
    "property": {"name", "value"},
}
TIME = re.compile(r"[0-9]{1,3}(\.[0-9]+)?|[0-9]{4,}(\.[0-9]+)?")


def render_and_validate_junit(result):
    root = ElementTree.fromstring(format_proof_junit(result, REPORT_TIME).encode())
    assert root.tag == "testsuites"
    for element in root.iter():
        attributes, children = ELEMENTS[element.tag]
        assert set(element.attrib) <= attributes
        assert set(element.attrib) >= REQUIRED_ATTRIBUTES.get(element.tag, set())
        assert {child.tag for child in element} <= children
        assert TIME.fullmatch(element.get("time", "0"))
    for element in (root, *root):
        cases = list(element.iter("testcase"))
        assert element.get("tests") == str(len(cases))
        assert element.get("failures") == str(sum(case.find("failure") is not None for case in cases))
    return root


def collect_failure_messages(root):
    return {
        (case.get("classname"), case.get("name")): case.find("failure").get("message")
        for case in root.iter("testcase")
        if case.find("failure") is not None
    }


def test_junit_has_suite_per_check_and_case_per_directed_pair():
    root = render_and_validate_junit(make_fleet_proof(3))
    assert [suite.get("name") for suite in root] == [
        *(f"overlay {check}" for check in ("dns", "icmp", "udp", "connect", "tcp", "mtu", "vxlan")),
        *(f"underlay {check}" for check in ("icmp", "mtu", "udp-4789", "tcp-7946", "udp-7946")),
    ]
    assert (root.get("tests"), root.get("failures")) == ("72", "0")
    assert root[0].get("timestamp") == "2026-03-14T09:26:53.000"
    case = root[1].find("testcase")
    assert case.get("classname") == "overweave.overlay.icmp"
    assert case.get("name") == "host1 -> host2"
    assert float(case.get("time")) == pytest.approx(0.0003, abs=0.0002)


def test_failed_check_becomes_junit_failure_with_detail():
    root = render_and_validate_junit(make_two_fault_proof(25))
    found = collect_failure_messages(root)
    assert Counter(name.split(".", 1)[1] for name, _ in found) == {
        **dict.fromkeys((f"overlay.{check}" for check in VXLAN_CHECKS), 48),
        "overlay.tcp": 50,
        "overlay.mtu": 50,
        "underlay.udp-4789": 48,
    }
    assert found["overweave.overlay.tcp", "host14 -> host19"] == "1048576 bytes did not come back"
    properties = {p.get("name"): p.get("value") for p in root[0].iter("property")}
    assert (properties["network"], properties["plane"], properties["check"], properties["vni"]) == (
        "overweave",
        "overlay",
        "dns",
        "256",
    )
    assert properties["cause-1"].startswith("host7: no VXLAN frame gets in or out")


def test_host_pair_without_results_is_reported_as_junit_failure():
    result = make_fleet_proof(3)
    found = collect_failure_messages(render_and_validate_junit(replace(result, pairs=result.pairs[1:])))
    assert len(found) == 7
    assert set(found.values()) == {"not measured"}
    assert {name for _, name in found} == {"host1 -> host2"}


def test_checks_not_run_on_every_pair_of_large_fleet_are_marked_as_skipped():
    root = render_and_validate_junit(make_fleet_proof(50))
    skipped = {suite.get("name"): suite.get("skipped") for suite in root if suite.get("skipped") != "0"}
    assert skipped == {"overlay tcp": "1950", "overlay mtu": "1950"}
    assert root.get("failures") == "0"
    assert root.get("tests") == str(2450 * 12)


def test_checks_are_marked_skipped_with_reason_when_host_has_no_python():
    root = render_and_validate_junit(make_proof_without_perl())
    skipped = {suite.get("name"): suite.get("skipped") for suite in root if suite.get("skipped") != "0"}
    assert skipped == {"overlay udp": "6", "overlay connect": "6"}
    assert {each.get("message") for each in root.iter("skipped")} == {
        "could not be made: a host has no Python"
    }


def test_isolation_breach_fails_in_isolation_suite():
    tried = (IsolationResult("host1", "other", ""), IsolationResult("host2", "other", "HTTP 200"))
    root = render_and_validate_junit(make_fleet_proof(3, isolation=tried))
    assert collect_failure_messages(root) == {("overweave.isolation", "host2 -> other"): "HTTP 200"}


def test_encryption_has_a_suite_with_a_case_for_each_host():
    root = render_and_validate_junit(make_encrypted_proof(host2=LEAKED_TRAFFIC))
    assert [case.get("name") for case in root[-1].iter("testcase")] == ["host1", "host2", "host3"]
    assert collect_failure_messages(root) == {("overweave.clear", "host2"): LEAK_MESSAGE}


@pytest.mark.parametrize("word", [word for word in HOSTILE_STRINGS if word])
def test_hostile_strings_cannot_change_xml_structure(word):
    root = render_and_validate_junit(make_hostile_proof(word))
    tame = render_and_validate_junit(make_hostile_proof("tame"))
    assert [(e.tag, set(e.attrib)) for e in root.iter()] == [(e.tag, set(e.attrib)) for e in tame.iter()]


def test_dots_in_network_name_become_underscores_in_package():
    assert (
        render_and_validate_junit(replace(make_fleet_proof(2), network="a.b"))[0].get("package")
        == "a_b.overlay.dns"
    )


def test_connectivity_result_without_hosts_has_no_junit_cases():
    assert render_and_validate_junit(Matrix("n", (), (), {})).get("tests") == "0"
