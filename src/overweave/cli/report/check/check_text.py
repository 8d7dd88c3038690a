"""`overweave check` for people. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.model.records import ACCEPTED, FAILED, PASSED
from overweave.checks.check.verdict import CheckVerdict
from overweave.cli.report import findings_text
from overweave.cli.report.terminal import HangingLine, summarize, width
from overweave.cli.report.truncation import render_omitted_count

from . import check_entries, check_reach

MAX_FAILURES = 10


def render_verdict(result: CheckVerdict) -> RenderableType:
    """Render a check: failed probes, findings that may explain them, the policy's matrix, the counts and the
    verdict."""
    details = _render_details(result)
    matrix = [*check_reach.render_reach_matrix(result.reach, width()), Text()] if result.reach else []
    return Group(
        *details,
        *([Text()] if details else []),
        *matrix,
        *_render_probe_counts(result),
        _render_summary(result),
    )


def summarize_verdict(result: CheckVerdict) -> RenderableType:
    """Render the check that ends a change. The summary of a healthy one has its findings and the verdict."""
    whole = render_verdict(result)
    return (
        summarize(whole, Group(*_render_details(result), _render_summary(result)))
        if result.healthy
        else whole
    )


def _render_summary(result: CheckVerdict) -> RenderableType:
    return HangingLine(Text(result.summary, style="bold green" if result.healthy else "bold red"), 2)


def _render_details(result: CheckVerdict) -> list[RenderableType]:
    failed, omitted_count = check_entries.list_failure_entries(result, MAX_FAILURES)
    return [
        *(line for entry in failed for line in _render_entry(entry)),
        *render_omitted_count(omitted_count, "failures"),
        *findings_text.render_findings(result.findings),
        *(
            line
            for accepted in result.accepted
            for line in _render_entry(check_entries.make_accepted_entry(accepted))
        ),
    ]


def _render_entry(entry: check_entries.CheckEntry) -> Iterator[RenderableType]:
    word_style, title_style, detail_style = (
        ("bold red", "bold", "") if entry.word == check_entries.FAILED else ("dim",) * 3
    )
    yield HangingLine(Text.assemble((f"{entry.word:<7} ", word_style), (entry.title, title_style)), 12)
    for label, line in entry.lines:
        yield HangingLine(
            Text.assemble("        ", (label and f"{label}: ", "dim"), (line, detail_style)), 12
        )


def _render_probe_counts(result: CheckVerdict) -> Iterator[Text]:
    for kind in result.kinds:
        counts = {state: result.counts.get((kind, state), 0) for state in (FAILED, PASSED, ACCEPTED)}
        summary = ", ".join(f"{count} {state}" for state, count in counts.items() if count)
        yield Text(f"{kind:<8}{summary or 'nothing to probe'}", style="red" if counts[FAILED] else "")
    proofs = {proof.network: proof for proof in (result.proof, *result.further_proofs.values()) if proof}
    for proof in proofs.values():
        green = f"{len(proof.pairs) - len(proof.red)} of {len(proof.pairs)} directed pairs green"
        yield Text(f"proof   {green} on {proof.network}", style="red" if proof.failed else "")
