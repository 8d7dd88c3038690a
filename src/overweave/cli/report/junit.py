"""A proof as JUnit's XML, which CI systems show as tests. Pure.

Each check of each plane is a suite, so the red suites say what fails. Each directed pair is a test case in
it, which says where. All text goes through `one_line`: XML 1.0 can't express most control characters.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from itertools import permutations
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from overweave.core.printable import NOTICE, one_line
from overweave.overlay.proof.matrix import UNDERLAY, Matrix, Pair, Verdict
from overweave.remote.audit import stamp

from .numbers import finite

NOT_MEASURED = "not measured"
LEFT_OUT = "left out on purpose: the fleet is large, or it was not asked for"
NO_PYTHON = "could not be made: a host has no Python"


def junit(result: Matrix, at: datetime) -> str:
    """The whole file. ``at`` is when the proof ended."""
    root = Element("testsuites", name=f"overweave: {one_line(result.network)}", time=f"{result.seconds:.3f}")
    for check in result.checks:
        suite = _suite(root, result, "overlay", check, at)
        for source, target in _all_pairs(result):
            pair = result.pair(source, target)
            _overlay_case(suite, pair, source, target, check, without_perl=check in result.impossible)
    for check in UNDERLAY:
        measured = [pair for pair in result.pairs if check in pair.underlay]
        if measured:
            suite = _suite(root, result, "underlay", check, at)
            for pair in measured:
                case = _case(suite, f"{pair.source} -> {pair.target}", pair.underlay[check])
                _judge(case, pair.underlay[check])
    if result.isolation:
        suite = _suite(root, result, "isolation", "isolation", at)
        for tried in result.isolation:
            case = _case(suite, f"{tried.source} -> {tried.target}")
            if tried.reached:
                _fail(case, tried.reached)
    if result.traffic:
        suite = _suite(root, result, "clear", "clear", at)
        for host, sent in result.traffic.items():
            case = _case(suite, host)
            if sent.wrong:
                _fail(case, sent.wrong)
    return _document(root)


def not_run(network: str, at: datetime, reason: str, message: str, *, skipped: bool) -> str:
    """The file of a run without a proof: one test, which has failed unless it was ``skipped``."""
    root = Element("testsuites", name=f"overweave: {one_line(network)}", time="0.000")
    case = _case(_suite(root, Matrix(network, (), (), {}), "proof", "proof", at), reason)
    if skipped:
        SubElement(case, "skipped", message=one_line(message))
    else:
        _fail(case, message)
    return _document(root)


def _document(root: Element) -> str:
    _count(root, root.iter("testcase"))
    for suite in root:
        _count(suite, suite.iter("testcase"))
        suite.set("skipped", str(len(list(suite.iter("skipped")))))
    indent(root)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{tostring(root, encoding="unicode")}\n'


def _all_pairs(result: Matrix) -> Iterable[tuple[str, str]]:
    """All pairs that there should be, and any others that were measured."""
    return dict.fromkeys([*permutations(result.hosts, 2), *((p.source, p.target) for p in result.pairs)])


def _overlay_case(
    suite: Element, pair: Pair | None, source: str, target: str, check: str, *, without_perl: bool
) -> None:
    verdict = pair.checks.get(check) if pair else None
    case = _case(suite, f"{source} -> {target}", verdict)
    if pair and check not in pair.wanted:
        SubElement(case, "skipped", message=NO_PYTHON if without_perl else LEFT_OUT)
    else:
        _judge(case, verdict)


def _suite(root: Element, result: Matrix, plane: str, check: str, at: datetime) -> Element:
    name = plane if plane == check else f"{plane} {check}"
    suite = SubElement(root, "testsuite", name=one_line(name), timestamp=stamp(at).removesuffix("Z"))
    # Jenkins splits the name into packages at its dots.
    parts = (part.replace(".", "_") for part in dict.fromkeys((result.network, plane, check)))
    suite.set("package", ".".join(one_line(part) for part in parts))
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


def _case(suite: Element, name: str, verdict: Verdict | None = None) -> Element:
    trip = finite(verdict.milliseconds) if verdict else None
    return SubElement(
        suite,
        "testcase",
        name=one_line(name, 2 * NOTICE),
        classname=suite.attrib["package"],
        time=f"{(trip or 0) / 1000:.6f}",
    )


def _judge(case: Element, verdict: Verdict | None) -> None:
    if verdict is None:
        _fail(case, NOT_MEASURED)
    elif not verdict.ok:
        _fail(case, verdict.detail)


def _fail(case: Element, what: str) -> None:
    message = one_line(what) or "failed"
    failure = SubElement(case, "failure", message=message, type=case.attrib["classname"].rpartition(".")[2])
    failure.text = f"{case.attrib['name']}: {message}"


def _count(element: Element, cases: Iterable[Element]) -> None:
    listed = list(cases)
    element.set("tests", str(len(listed)))
    element.set("failures", str(sum(case.find("failure") is not None for case in listed)))
    element.set("errors", "0")
