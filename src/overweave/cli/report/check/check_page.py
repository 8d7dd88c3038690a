"""`overweave check` as the page of its proof, with the verdict and its reasons above the matrix. Pure."""

from __future__ import annotations

from datetime import datetime

from overweave.agent.model.records import ACCEPTED, FAILED, PASSED
from overweave.checks.check.reach import ReachMatrix
from overweave.checks.check.verdict import CheckVerdict
from overweave.checks.proof.matrix import Matrix
from overweave.cli.report import findings_text
from overweave.cli.report.proof.html import render_proof_page
from overweave.cli.report.truncation import split_at_limit
from overweave.core.printable import to_safe_line

from . import check_entries, check_reach

MAX_SECTION_ENTRIES = 50


def render_check_page(result: CheckVerdict, proof: Matrix, ended_at: datetime) -> str:
    """Return the HTML report of `overweave check`. ``proof`` is its connectivity test, which lists all hosts
    but no pairs if it could not run."""
    findings, omitted = split_at_limit(
        findings_text.group_same_findings(result.findings), MAX_SECTION_ENTRIES
    )
    sections = {
        "Failures": check_entries.list_failure_entries(result, MAX_SECTION_ENTRIES),
        "Findings": ([*map(check_entries.make_findings_entry, findings)], sum(map(len, omitted))),
        "Accepted": ([*map(check_entries.make_accepted_entry, result.accepted)], 0),
    }
    check = {
        "healthy": result.healthy,
        "summary": to_safe_line(result.summary.partition(": ")[2]),
        "seconds": result.seconds,
        "hosts": len(result.hosts),
        "containers": result.probed.containers,
        "probes": [
            [kind, *(result.counts.get((kind, s), 0) for s in (FAILED, PASSED, ACCEPTED))]
            for kind in result.kinds
        ],
        "sections": [
            [title, [[entry.word, entry.title, entry.lines] for entry in entries], omitted_count]
            for title, (entries, omitted_count) in sections.items()
            if entries
        ],
        "reach": _reach_to_page_data(result.reach) if result.reach else None,
        "proofRan": result.proof is not None,
    }
    return render_proof_page(proof, ended_at, check)


def _reach_to_page_data(reach: ReachMatrix) -> dict[str, object]:
    """Convert the matrix of which container groups reach each other to data for the HTML page's script."""
    rows = check_reach.build_cell_table(reach)
    return {
        "title": check_reach.TITLE,
        "legend": check_reach.build_legend(words for row in rows.values() for words, _ in row.values()),
        "groups": [*map(check_reach.format_group_title, rows)],
        "rows": [[*row.values()] for row in rows.values()],
        "more": len(reach.groups) - len(rows),
    }
