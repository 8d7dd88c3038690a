"""A proof as JUnit's XML, which CI systems show as tests. Pure.

Each check of each plane is a suite, so the red suites say what fails. Each directed pair is a test case in
it, which says where. All text goes through `one_line`: XML 1.0 can't express most control characters.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from itertools import permutations
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from overweave.agent.records import PASSED
from overweave.core.printable import NOTICE, one_line
from overweave.overlay.proof.matrix import UNDERLAY, Matrix, Verdict
from overweave.remote.audit import stamp

from .numbers import finite

NOT_MEASURED, FAILED = "not measured", "failed"
LEFT_OUT = "left out on purpose: the fleet is large, or it was not asked for"
NO_PYTHON = "could not be made: a host has no Python"


def junit(result: Matrix, at: datetime) -> str:
    """The whole file. ``at`` is when the proof ended."""
    root = root_of(result.network, result.seconds)
    for check in result.checks:
        suite = _suite(root, result, "overlay", check, at)
        for source, target in _all_pairs(result):
            pair, name = result.pair(source, target), f"{source} -> {target}"
            verdict = pair.checks.get(check) if pair else None
            if pair and check not in pair.wanted:
                why = NO_PYTHON if check in result.impossible else LEFT_OUT
                SubElement(case_of(suite, name, verdict), "skipped", message=why)
            else:
                case_of(suite, name, verdict, _failure(verdict))
    for check in UNDERLAY:
        measured = [pair for pair in result.pairs if check in pair.underlay]
        if measured:
            suite = _suite(root, result, "underlay", check, at)
            for pair in measured:
                verdict = pair.underlay[check]
                case_of(suite, f"{pair.source} -> {pair.target}", verdict, _failure(verdict))
    failures = {
        "isolation": [(f"{tried.source} -> {tried.target}", tried.reached) for tried in result.isolation],
        "clear": [(host, sent.wrong) for host, sent in result.traffic.items()],
    }
    for check, cases in failures.items():
        if cases:
            suite = _suite(root, result, check, check, at)
            for name, failure in cases:
                case_of(suite, name, failure=failure)
    if result.egress:
        suite = _suite(root, result, "egress", "egress", at)
        for one in result.egress:
            failure = (one.detail or FAILED) if one.failed else ""
            case = case_of(suite, f"{one.source} -> {one.target}", failure=failure)
            if not one.failed and one.state != PASSED:
                SubElement(case, "skipped", message=one_line(f"{one.state}: {one.detail}"))
    return document(root)


def not_run(network: str, what: str, at: datetime, reason: str, message: str, *, skipped: bool) -> str:
    """The file of a run that lacks ``what``, a proof or a check: one test, which has failed unless it was
    ``skipped``."""
    root = root_of(network, 0)
    suite = _suite(root, Matrix(network, (), (), {}), what, what, at)
    if skipped:
        SubElement(case_of(suite, reason), "skipped", message=one_line(message))
    else:
        case_of(suite, reason, failure=message or FAILED)
    return document(root)


def root_of(network: str, seconds: float) -> Element:
    return Element("testsuites", name=f"overweave: {one_line(network)}", time=f"{seconds:.3f}")


def document(root: Element) -> str:
    for element in (root, *root):
        for attribute, tag in (("tests", "testcase"), ("failures", "failure")):
            element.set(attribute, str(len(list(element.iter(tag)))))
        element.set("errors", "0")
    for suite in root:
        suite.set("skipped", str(len(list(suite.iter("skipped")))))
    indent(root)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{tostring(root, encoding="unicode")}\n'


def _all_pairs(result: Matrix) -> Iterable[tuple[str, str]]:
    """All pairs that there should be, and any others that were measured."""
    return dict.fromkeys([*permutations(result.hosts, 2), *((p.source, p.target) for p in result.pairs)])


def suite_of(root: Element, name: str, package: Iterable[str], at: datetime) -> Element:
    suite = SubElement(root, "testsuite", name=one_line(name), timestamp=stamp(at).removesuffix("Z"))
    # Jenkins splits the name into packages at its dots.
    suite.set("package", ".".join(one_line(part.replace(".", "_")) for part in dict.fromkeys(package)))
    return suite


def _suite(root: Element, result: Matrix, plane: str, check: str, at: datetime) -> Element:
    suite = suite_of(
        root, plane if plane == check else f"{plane} {check}", (result.network, plane, check), at
    )
    properties = SubElement(suite, "properties")
    for key, value in _properties(result, plane, check).items():
        SubElement(properties, "property", name=key, value=one_line(value))
    return suite


def _properties(result: Matrix, plane: str, check: str) -> Mapping[str, str]:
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


def case_of(suite: Element, name: str, verdict: Verdict | None = None, failure: str = "") -> Element:
    trip = finite(verdict.milliseconds) if verdict else None
    name, package = one_line(name, 2 * NOTICE), suite.attrib["package"]
    case = SubElement(suite, "testcase", name=name, classname=package, time=f"{(trip or 0) / 1000:.6f}")
    if failure:
        message = one_line(failure) or FAILED
        element = SubElement(case, "failure", message=message, type=package.rpartition(".")[2])
        element.text = f"{name}: {message}"
    return case


def _failure(verdict: Verdict | None) -> str:
    if verdict is None:
        return NOT_MEASURED
    return "" if verdict.ok else verdict.detail or FAILED
