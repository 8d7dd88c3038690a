"""A proof as JUnit's XML, which CI systems show as tests. Pure.

Each check of each plane is a suite, so the red suites say what fails. Each directed pair is a test case in
it, which says where. All text goes through `to_safe_line`: XML 1.0 can't express most control characters.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from itertools import permutations
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from overweave.agent.model.records import PASSED
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import UNDERLAY_CHECKS, Matrix
from overweave.core.printable import MAX_UNTRUSTED_LENGTH, to_safe_line
from overweave.remote.audit import format_timestamp
from overweave.remote.facts.net.overlay_namespaces import describe_unseen_namespace

from .numbers import sanitise_measurement

NOT_MEASURED, FAILED = "not measured", "failed"
LEFT_OUT = "left out on purpose: the fleet is large, or it was not asked for"
NO_PYTHON = "could not be made: a host has no Python"


def format_proof_junit(result: Matrix, ended_at: datetime) -> str:
    """Return a connectivity test's results as JUnit XML, with a suite for each check and a case for each host
    pair."""
    root = create_testsuites_root(result.network, result.seconds)
    for check in result.checks:
        suite = _add_suite_with_properties(root, result, "overlay", check, ended_at)
        for source, target in _list_all_pairs(result):
            pair, name = result.pair(source, target), f"{source} -> {target}"
            verdict = pair.checks.get(check) if pair else None
            if pair and check not in pair.wanted:
                skip_reason = NO_PYTHON if check in result.impossible else LEFT_OUT
                if check == "vxlan" and source in result.unseen:
                    skip_reason = describe_unseen_namespace(result.network, result.unseen[source])
                SubElement(add_test_case(suite, name, verdict), "skipped", message=skip_reason)
            else:
                add_test_case(suite, name, verdict, _format_failure_message(verdict))
    for check in UNDERLAY_CHECKS:
        measured = [pair for pair in result.pairs if check in pair.underlay]
        if measured:
            suite = _add_suite_with_properties(root, result, "underlay", check, ended_at)
            for pair in measured:
                verdict = pair.underlay[check]
                add_test_case(
                    suite, f"{pair.source} -> {pair.target}", verdict, _format_failure_message(verdict)
                )
    failures = {
        "isolation": [(f"{probe.source} -> {probe.target}", probe.reached) for probe in result.isolation],
        "clear": [(host, sent.wrong) for host, sent in result.traffic.items()],
    }
    for check, cases in failures.items():
        if cases:
            suite = _add_suite_with_properties(root, result, check, check, ended_at)
            for name, failure in cases:
                add_test_case(suite, name, failure=failure)
    if result.egress:
        suite = _add_suite_with_properties(root, result, "egress", "egress", ended_at)
        for attempt in result.egress:
            failure = (attempt.detail or FAILED) if attempt.failed else ""
            case = add_test_case(suite, f"{attempt.source} -> {attempt.target}", failure=failure)
            if not attempt.failed and attempt.state != PASSED:
                SubElement(case, "skipped", message=to_safe_line(f"{attempt.state}: {attempt.detail}"))
    return serialise_testsuites(root)


def format_not_run_junit(
    network: str, run_kind: str, ended_at: datetime, reason: str, message: str, *, skipped: bool
) -> str:
    """Return the JUnit XML for a test run that never happened; ``run_kind`` is "proof" (the connectivity
    test) or "check".

    The document has one test, named ``reason``, which fails unless ``skipped`` is set.
    """
    root = create_testsuites_root(network, 0)
    suite = _add_suite_with_properties(root, Matrix(network, (), (), {}), run_kind, run_kind, ended_at)
    if skipped:
        SubElement(add_test_case(suite, reason), "skipped", message=to_safe_line(message))
    else:
        add_test_case(suite, reason, failure=message or FAILED)
    return serialise_testsuites(root)


def create_testsuites_root(network: str, seconds: float) -> Element:
    return Element("testsuites", name=f"overweave: {to_safe_line(network)}", time=f"{seconds:.3f}")


def serialise_testsuites(root: Element) -> str:
    """Fill in the test counts and return the XML text."""
    for element in (root, *root):
        for attribute, tag in (("tests", "testcase"), ("failures", "failure")):
            element.set(attribute, str(len(list(element.iter(tag)))))
        element.set("errors", "0")
    for suite in root:
        suite.set("skipped", str(len(list(suite.iter("skipped")))))
    indent(root)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{tostring(root, encoding="unicode")}\n'


def _list_all_pairs(result: Matrix) -> Iterable[tuple[str, str]]:
    """Return every expected pair of hosts, and any other pair that was measured."""
    return dict.fromkeys([*permutations(result.hosts, 2), *((p.source, p.target) for p in result.pairs)])


def add_test_suite(root: Element, name: str, package: Iterable[str], ended_at: datetime) -> Element:
    """Add a JUnit test suite to ``root``, and return it. ``package`` has the parts of its dotted package
    name."""
    suite = SubElement(
        root, "testsuite", name=to_safe_line(name), timestamp=format_timestamp(ended_at).removesuffix("Z")
    )
    # Jenkins splits the name into packages at its dots.
    suite.set("package", ".".join(to_safe_line(part.replace(".", "_")) for part in dict.fromkeys(package)))
    return suite


def _add_suite_with_properties(
    root: Element, result: Matrix, plane: str, check: str, ended_at: datetime
) -> Element:
    """Add a JUnit suite for one check on one network layer (``plane``, such as overlay), with the run's
    details as properties."""
    suite = add_test_suite(
        root, plane if plane == check else f"{plane} {check}", (result.network, plane, check), ended_at
    )
    properties = SubElement(suite, "properties")
    for key, value in _build_suite_properties(result, plane, check).items():
        SubElement(properties, "property", name=key, value=to_safe_line(value))
    return suite


def _build_suite_properties(result: Matrix, plane: str, check: str) -> Mapping[str, str]:
    """Return a JUnit suite's properties: network, layer, check, number of hosts, VNIs and diagnosed
    causes."""
    properties = {
        "network": result.network,
        "plane": plane,
        "check": check,
        "hosts": str(len(result.hosts)),
        "vni": " ".join(sorted({str(evidence.vni) for evidence in result.evidence.values()})),
        "left-out-pairs": str(result.left_out.get(check, 0)) if plane == "overlay" else "0",
    }
    if result.closed:
        properties["closed-nodes"] = " ".join(result.closed)
    for number, cause in enumerate(result.causes, 1):
        properties[f"cause-{number}"] = cause.summary
    return properties


def add_test_case(suite: Element, name: str, verdict: Verdict | None = None, failure: str = "") -> Element:
    """Add a JUnit test case to ``suite``, and return it. A ``failure`` message marks it as failed;
    ``verdict`` only supplies its duration."""
    round_trip_ms = sanitise_measurement(verdict.milliseconds) if verdict else None
    name, package = to_safe_line(name, 2 * MAX_UNTRUSTED_LENGTH), suite.attrib["package"]
    case = SubElement(
        suite, "testcase", name=name, classname=package, time=f"{(round_trip_ms or 0) / 1000:.6f}"
    )
    if failure:
        message = to_safe_line(failure) or FAILED
        element = SubElement(case, "failure", message=message, type=package.rpartition(".")[2])
        element.text = f"{name}: {message}"
    return case


def _format_failure_message(verdict: Verdict | None) -> str:
    if verdict is None:
        return NOT_MEASURED
    return "" if verdict.ok else verdict.detail or FAILED
