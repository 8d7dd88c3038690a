"""`fab check` as JUnit's XML. Pure.

A suite has a test for each host, so the tests keep their names while containers come and go, and the file
grows with the hosts, not with their pairs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from xml.etree.ElementTree import Element, SubElement

from overweave.agent.records import ACCEPTED, FAILED, PASSED, PORTS
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.overlay.check.verdict import Verdict

from . import check_entries, junit
from .check_entries import Entry
from .summed_up import split

ALL_HOSTS, NOT_MEASURED = "all hosts", "not measured"
MOST_ENTRIES = 5
Case = tuple[str, Sequence[Entry], str]
"""The name of a test, why it has failed, and otherwise why it was skipped, if it was."""


def document(result: Verdict, network: str, at: datetime, not_asked: Sequence[str] = ()) -> str:
    root = junit.root_of(network, result.seconds)
    suites = {kind: _probes(result, kind, not_asked) for kind in result.kinds} | {
        "proof": _proof(result),
        "findings": _findings(result),
        "verdict": iter([("healthy", [] if result.healthy else [Entry("", result.summary, ())], "")]),
    }
    for name, cases in suites.items():
        suite = junit.suite_of(root, name, (network, "check", name), at)
        for case in cases:
            _add(suite, *case)
    return junit.document(root)


def _add(suite: Element, name: str, entries: Sequence[Entry], skipped: str) -> None:
    case = junit.case_of(suite, name, failure=entries[0].title if entries else "")
    if entries:
        shown, left = split(entries, MOST_ENTRIES)
        case[0].text = "\n".join([*map(str, shown), *([f"… and {len(left)} more"] if left else [])])
    elif skipped:
        SubElement(case, "skipped", message=one_line(skipped))


def _probes(result: Verdict, kind: str, not_asked: Sequence[str]) -> Iterator[Case]:
    """A failure counts for the hosts where its fault may be. Why a host was not measured is a finding."""
    failures = grouped((h, it) for it in result.failures if it.results[0].kind == kind for h in it.hosts)
    probed = (r for r in result.probed.results if r.kind == kind)
    states = {(r.target_host if kind == PORTS else r.source_host, r.state) for r in probed}
    for host in result.hosts:
        if host in not_asked or host in result.probed.lost:
            skipped = NOT_MEASURED
        elif (host, PASSED) in states:
            skipped = ""
        elif (host, FAILED) in states:
            skipped = "its probes fail because of another host"
        else:
            skipped = ACCEPTED if (host, ACCEPTED) in states else "nothing to probe"
        yield host, [*map(check_entries.of_failure, failures.get(host, ()))], skipped


def _proof(result: Verdict) -> Iterator[Case]:
    proof = result.proof
    problems = grouped(check_entries.proof_problems(proof)) if proof else {}
    for host in result.hosts:
        entries = (
            [check_entries.make_proof_entry(proof.network, problems[host])]
            if proof and host in problems
            else []
        )
        yield host, entries, "" if proof and host in proof.hosts else NOT_MEASURED


def _findings(result: Verdict) -> Iterator[Case]:
    errors = grouped((finding.host or ALL_HOSTS, finding) for finding in result.errors)
    for host in dict.fromkeys((ALL_HOSTS, *result.hosts, *errors)):
        yield host, [check_entries.of_findings([finding]) for finding in errors.get(host, ())], ""
