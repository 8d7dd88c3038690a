"""What `overweave check` says of each failure, finding and accepted rule, in all formats for people. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from overweave.checks.check.causes.places import LAYER_BY_CAUSE
from overweave.checks.check.failures import Failure, advise_fixing_first
from overweave.checks.check.verdict import FIXES, AcceptedProblems, CheckVerdict
from overweave.checks.proof.matrix import Matrix
from overweave.cli.report import findings_text
from overweave.cli.report.truncation import elide_middle, split_at_limit
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count

FAILED, ACCEPTED = "FAILED", "ACCEPTED"
MAX_LINES, MAX_DIFFERENCES, MAX_LINE_LENGTH = 3, 4, 2000
LabelledLine = tuple[str, str]
"""A label, which may be "", and a sentence."""


@frozen
class CheckEntry:
    """One item in the report of `overweave check`: a failure, a finding, or problems that the inventory says
    to tolerate.

    ``word`` is its status label: `FAILED`, `ACCEPTED` or the severity of a finding. All text is safe to
    print.
    """

    word: str
    title: str
    lines: tuple[LabelledLine, ...]

    def __str__(self) -> str:
        return "\n  ".join((self.title, *(": ".join(filter(None, line)) for line in self.lines)))


def _make_printable_entry(status: str, title: str, lines: Iterable[LabelledLine]) -> CheckEntry:
    """Build a report entry whose untrusted text is sanitised and cut to length, without empty lines."""
    safe = tuple((label, to_safe_line(line, MAX_LINE_LENGTH)) for label, line in lines if line)
    return CheckEntry(status, to_safe_line(title, MAX_LINE_LENGTH), safe)


def _truncate_lines(sentences: Sequence[str], label: str = "") -> list[LabelledLine]:
    """Return (label, sentence) for the first sentences, then a line that counts any omitted ones."""
    shown, omitted = split_at_limit(sentences, MAX_LINES)
    return [(label, line) for line in (*shown, *([f"… and {len(omitted)} more"] if omitted else []))]


def make_failure_entry(failure: Failure) -> CheckEntry:
    """Build the report entry for a group of failed probes, with their probable cause and fix."""
    lines = _truncate_lines([result.line for result in failure.results])
    lines += [("last hop", failure.last_hop), ("fix", FIXES.get(failure.check, ""))]
    if (cause := failure.cause) and cause.check in LAYER_BY_CAUSE:
        lines += [("cause", f"{cause.where}: {cause.seen}"), ("fix", cause.fix)]
    elif cause:
        location = f"{cause.where}: " if cause.where else ""
        lines.append(("probable cause", f"{location}{elide_middle(cause.seen)} (see the findings)"))
    elif failure.check not in FIXES:
        lines.append(("cause", advise_fixing_first(failure.errors) if failure.errors else "unknown"))
    lines += [("differs", line) for line in split_at_limit(failure.differences, MAX_DIFFERENCES)[0]]
    return _make_printable_entry(
        FAILED, f"{failure.check} {failure.where}: {format_count(len(failure.results), 'probe')}", lines
    )


def make_findings_entry(findings: Sequence[Finding]) -> CheckEntry:
    """Build one entry for findings that differ only in their host."""
    first = findings[0]
    effects = [
        f"{effect.where or 'all hosts'}: {effect.seen}" for finding in findings for effect in finding.effects
    ]
    lines = [
        ("", elide_middle(first.seen)),
        *(("log", line) for line in first.log),
        ("why", first.matters),
        ("fix", first.fix),
        *_truncate_lines(effects, "so"),
    ]
    return _make_printable_entry(
        first.severity.upper(), f"{first.check} on {findings_text.format_finding_location(findings)}", lines
    )


def make_accepted_entry(accepted: AcceptedProblems) -> CheckEntry:
    """Build the report entry for the problems that one rule under `check: accept:` in the inventory
    tolerates."""
    lines = [f"{finding.where or 'all hosts'}: {elide_middle(finding.seen)}" for finding in accepted.findings]
    lines += [result.line for result in accepted.results]
    why = accepted.rule.reason if lines else "nothing matches this entry of `check: accept:` now"
    return _make_printable_entry(
        ACCEPTED, ": ".join(filter(None, (accepted.rule.finding, why))), _truncate_lines(lines)
    )


def make_proof_entry(network: str, problems: Sequence[str]) -> CheckEntry:
    """Build the report entry for a failed host-to-host connectivity test."""
    lines = [*_truncate_lines(problems), ("more", "`overweave validate-overlay` shows all pairs")]
    return _make_printable_entry(FAILED, f"proof between the anchors on {network}", lines)


def list_proof_problems(proof: Matrix) -> Iterator[tuple[str, str]]:
    """Yield (host, description) for each failed pair, unencrypted sender and isolation breach of a
    connectivity test.

    `overweave check` lists these separately, because its other findings don't cover them all.
    """
    for pair in proof.red:
        yield pair.source, f"{pair.source} -> {pair.target} fails {', '.join(pair.failed)}"
    for host, sent in proof.traffic.items():
        if sent.wrong:
            yield host, f"not encrypted: {host}: {sent.wrong}"
    for tried in proof.isolation:
        if tried.reached:
            yield tried.source, f"not isolated: {tried.source} reaches {tried.target}"


def list_failure_entries(verdict: CheckVerdict, limit: int) -> tuple[list[CheckEntry], int]:
    """Return report entries for the first ``limit`` failures and for a failed connectivity test, and the
    number of failures left out."""
    shown, omitted = split_at_limit(verdict.failures, limit)
    entries = [*map(make_failure_entry, shown)]
    if (proof := verdict.proof) and proof.failed:
        entries.append(
            make_proof_entry(proof.network, [problem for _, problem in list_proof_problems(proof)])
        )
    return entries, len(omitted)
