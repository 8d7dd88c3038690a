"""What `fab check` says of each failure, finding and accepted rule, in all formats for people. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from overweave.cli import called_as
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.check.failures import Failure
from overweave.overlay.check.verdict import FIXES, Accepted, Verdict
from overweave.overlay.proof.matrix import Matrix

from . import text
from .summed_up import shortened, split

FAILED, ACCEPTED = "FAILED", "ACCEPTED"
MOST_LINES, MOST_DIFFERENCES, LINE = 3, 4, 2000
Line = tuple[str, str]
"""A label, which may be "", and a sentence."""


@frozen
class Entry:
    """``word`` is `FAILED`, `ACCEPTED` or the severity of a finding. All text is safe to print."""

    word: str
    title: str
    lines: tuple[Line, ...]

    def __str__(self) -> str:
        return "\n  ".join((self.title, *(": ".join(filter(None, line)) for line in self.lines)))


def _entry(word: str, title: str, lines: Iterable[Line]) -> Entry:
    safe = tuple((label, called_as.own(one_line(line, LINE))) for label, line in lines if line)
    return Entry(word, one_line(title, LINE), safe)


def _first(sentences: Sequence[str], label: str = "") -> list[Line]:
    shown, left = split(sentences, MOST_LINES)
    return [(label, line) for line in (*shown, *([f"… and {len(left)} more"] if left else []))]


def of_failure(failure: Failure) -> Entry:
    lines = _first([result.line for result in failure.results])
    lines += [("last hop", failure.last_hop), ("fix", FIXES.get(failure.check, ""))]
    if cause := failure.cause:
        where = f"{cause.where}: " if cause.where else ""
        lines.append(("probable cause", f"{where}{shortened(cause.seen)} (see the findings)"))
    elif failure.check not in FIXES:
        lines.append(("cause", "unknown"))
    lines += [("differs", line) for line in split(failure.differences, MOST_DIFFERENCES)[0]]
    return _entry(FAILED, f"{failure.check} {failure.where}: {counted(len(failure.results), 'probe')}", lines)


def of_findings(alike: Sequence[Finding]) -> Entry:
    """For findings that differ only in their host."""
    first = alike[0]
    effects = [f"{it.where or 'all hosts'}: {it.seen}" for one in alike for it in one.effects]
    lines = [("", shortened(first.seen)), ("why", first.matters), ("fix", first.fix), *_first(effects, "so")]
    return _entry(first.severity.upper(), f"{first.check} on {text.where_of(alike)}", lines)


def of_accepted(accepted: Accepted) -> Entry:
    lines = [f"{one.where or 'all hosts'}: {shortened(one.seen)}" for one in accepted.findings]
    lines += [result.line for result in accepted.results]
    why = accepted.rule.reason if lines else "nothing matches this entry of `check: accept:` now"
    return _entry(ACCEPTED, ": ".join(filter(None, (accepted.rule.finding, why))), _first(lines))


def make_proof_entry(network: str, problems: Sequence[str]) -> Entry:
    lines = [*_first(problems), ("more", "`fab validate-overlay` shows all pairs")]
    return _entry(FAILED, f"proof between the anchors on {network}", lines)


def proof_problems(proof: Matrix) -> Iterator[tuple[str, str]]:
    """Everything that makes a proof red, each with its host. Not all of it has a cause among the findings."""
    for pair in proof.red:
        yield pair.source, f"{pair.source} -> {pair.target} fails {', '.join(pair.failed)}"
    for host, sent in proof.traffic.items():
        if sent.wrong:
            yield host, f"not encrypted: {host}: {sent.wrong}"
    for tried in proof.isolation:
        if tried.reached:
            yield tried.source, f"not isolated: {tried.source} reaches {tried.target}"


def failed(result: Verdict, most: int) -> tuple[list[Entry], int]:
    """The first failures and a red proof, and how many failures are left out."""
    shown, left = split(result.failures, most)
    entries = [*map(of_failure, shown)]
    if (proof := result.proof) and proof.failed:
        entries.append(make_proof_entry(proof.network, [problem for _, problem in proof_problems(proof)]))
    return entries, len(left)
