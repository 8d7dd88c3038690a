"""`overweave check` as JUnit's XML. Pure.

A suite has a test for each host, so the tests keep their names while containers come and go, and the file
grows with the hosts, not with their pairs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from xml.etree.ElementTree import Element, SubElement

from overweave.agent.model.records import ACCEPTED, FAILED, PASSED, PORTS
from overweave.checks.check.verdict import CheckVerdict
from overweave.cli.report.proof import junit
from overweave.cli.report.truncation import split_at_limit
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line

from . import check_entries
from .check_entries import CheckEntry

ALL_HOSTS, NOT_MEASURED = "all hosts", "not measured"
MAX_ENTRIES = 5
JunitCase = tuple[str, Sequence[CheckEntry], str]
"""The name of a test, why it has failed, and otherwise why it was skipped, if it was."""


def render_check_junit(
    result: CheckVerdict, network: str, timestamp: datetime, not_asked: Sequence[str] = ()
) -> str:
    """Return the result of `overweave check` as JUnit XML. ``not_asked`` names the unreachable hosts."""
    root = junit.create_testsuites_root(network, result.seconds)
    suites = {kind: _list_probe_cases(result, kind, not_asked) for kind in result.kinds} | {
        "proof": _list_proof_cases(result),
        "findings": _list_finding_cases(result),
        "verdict": iter([("healthy", [] if result.healthy else [CheckEntry("", result.summary, ())], "")]),
    }
    for name, cases in suites.items():
        suite = junit.add_test_suite(root, name, (network, "check", name), timestamp)
        for case in cases:
            _add_test_case(suite, *case)
    return junit.serialise_testsuites(root)


def _add_test_case(suite: Element, name: str, entries: Sequence[CheckEntry], skip_reason: str) -> None:
    """Add a JUnit test case: failed if there are problem ``entries``, else skipped if there is a
    ``skip_reason``, else passed."""
    case = junit.add_test_case(suite, name, failure=entries[0].title if entries else "")
    if entries:
        shown, omitted = split_at_limit(entries, MAX_ENTRIES)
        case[0].text = "\n".join([*map(str, shown), *([f"… and {len(omitted)} more"] if omitted else [])])
    elif skip_reason:
        SubElement(case, "skipped", message=to_safe_line(skip_reason))


def _list_probe_cases(result: CheckVerdict, kind: str, not_asked: Sequence[str]) -> Iterator[JunitCase]:
    """Yield a JUnit test case for each host, for one kind of probe.

    A failure counts against each host that may have caused it. Unmeasured hosts, such as the unreachable ones
    in ``not_asked``, are skipped; the findings say why.
    """
    failures = group_by_key(
        (h, failure) for failure in result.failures if failure.results[0].kind == kind for h in failure.hosts
    )
    probed = (r for r in result.probed.results if r.kind == kind)
    states = {(r.target_host if kind == PORTS else r.source_host, r.state) for r in probed}
    for host in result.hosts:
        if host in not_asked or host in result.probed.lost:
            skip_reason = NOT_MEASURED
        elif (host, PASSED) in states:
            skip_reason = ""
        elif (host, FAILED) in states:
            skip_reason = "its probes fail because of another host"
        else:
            skip_reason = ACCEPTED if (host, ACCEPTED) in states else "nothing to probe"
        yield host, [*map(check_entries.make_failure_entry, failures.get(host, ()))], skip_reason


def _list_proof_cases(result: CheckVerdict) -> Iterator[JunitCase]:
    """Yield a JUnit test case for each host's part in the host-to-host connectivity test."""
    proof = result.proof
    problems = group_by_key(check_entries.list_proof_problems(proof)) if proof else {}
    for host in result.hosts:
        entries = (
            [check_entries.make_proof_entry(proof.network, problems[host])]
            if proof and host in problems
            else []
        )
        yield host, entries, "" if proof and host in proof.hosts else NOT_MEASURED


def _list_finding_cases(result: CheckVerdict) -> Iterator[JunitCase]:
    """Yield a JUnit test case for each host and one for the fleet, which fails on any error finding there."""
    errors = group_by_key((finding.host or ALL_HOSTS, finding) for finding in result.errors)
    for host in dict.fromkeys((ALL_HOSTS, *result.hosts, *errors)):
        yield host, [check_entries.make_findings_entry([finding]) for finding in errors.get(host, ())], ""
