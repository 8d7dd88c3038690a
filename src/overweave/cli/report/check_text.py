"""`fab check` for people. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.records import ACCEPTED, FAILED, PASSED
from overweave.overlay.check.verdict import Verdict

from . import check_entries, check_reach, text
from .summed_up import more
from .terminal import Hanging, width

MOST_FAILURES = 10


def verdict(result: Verdict) -> RenderableType:
    """What users lack, the findings that may explain it, a policy's matrix, the counts, and the verdict."""
    failed, left = check_entries.failed(result, MOST_FAILURES)
    details = [
        *(line for entry in failed for line in _lines(entry)),
        *more(left, "failures"),
        *text.findings(result.findings),
        *(line for one in result.accepted for line in _lines(check_entries.of_accepted(one))),
    ]
    last = Text(result.summary, style="bold green" if result.healthy else "bold red")
    matrix = [*check_reach.lines(result.reach, width()), Text()] if result.reach else []
    return Group(*details, *([Text()] if details else []), *matrix, *_counts(result), Hanging(last, 2))


def _lines(entry: check_entries.Entry) -> Iterator[RenderableType]:
    word, title, rest = ("bold red", "bold", "") if entry.word == check_entries.FAILED else ("dim",) * 3
    yield Hanging(Text.assemble((f"{entry.word:<7} ", word), (entry.title, title)), 12)
    for label, line in entry.lines:
        yield Hanging(Text.assemble("        ", (label and f"{label}: ", "dim"), (line, rest)), 12)


def _counts(result: Verdict) -> Iterator[Text]:
    for kind in result.kinds:
        counts = {state: result.counts.get((kind, state), 0) for state in (FAILED, PASSED, ACCEPTED)}
        words = ", ".join(f"{count} {state}" for state, count in counts.items() if count)
        yield Text(f"{kind:<8}{words or 'nothing to probe'}", style="red" if counts[FAILED] else "")
    if proof := result.proof:
        green = f"{len(proof.pairs) - len(proof.red)} of {len(proof.pairs)} directed pairs green"
        yield Text(f"proof   {green} on {proof.network}", style="red" if proof.failed else "")
