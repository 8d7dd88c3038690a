"""`fab check` as the page of its proof, with the verdict and its reasons above the matrix. Pure."""

from __future__ import annotations

from datetime import datetime

from overweave.agent.records import ACCEPTED, FAILED, PASSED
from overweave.core.printable import one_line
from overweave.overlay.check.reach import Reach
from overweave.overlay.check.verdict import Verdict
from overweave.overlay.proof.matrix import Matrix

from . import check_entries, check_reach, text
from .html import html
from .summed_up import split

MOST = 50
"""Entries in each section."""


def page(result: Verdict, proof: Matrix, at: datetime) -> str:
    """``proof`` has all hosts, and no pairs if it could not run."""
    findings, left = split(text.same_findings(result.findings), MOST)
    sections = {
        "Failures": check_entries.failed(result, MOST),
        "Findings": ([*map(check_entries.of_findings, findings)], sum(map(len, left))),
        "Accepted": ([*map(check_entries.of_accepted, result.accepted)], 0),
    }
    check = {
        "healthy": result.healthy,
        "summary": one_line(result.summary.partition(": ")[2]),
        "seconds": result.seconds,
        "hosts": len(result.hosts),
        "containers": result.probed.containers,
        "probes": [
            [kind, *(result.counts.get((kind, s), 0) for s in (FAILED, PASSED, ACCEPTED))]
            for kind in result.kinds
        ],
        "sections": [
            [title, [[entry.word, entry.title, entry.lines] for entry in entries], more]
            for title, (entries, more) in sections.items()
            if entries
        ],
        "reach": _reach(result.reach) if result.reach else None,
        "proofRan": result.proof is not None,
    }
    return html(proof, at, check)


def _reach(reach: Reach) -> dict[str, object]:
    rows = check_reach.table(reach)
    return {
        "title": check_reach.TITLE,
        "legend": check_reach.legend(words for row in rows.values() for words, _ in row.values()),
        "groups": [*map(check_reach.title, rows)],
        "rows": [[*row.values()] for row in rows.values()],
        "more": len(reach.groups) - len(rows),
    }
