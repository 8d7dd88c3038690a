"""`fab check` for people. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.records import ACCEPTED, FAILED, KINDS, PASSED
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.check.failures import Failure
from overweave.overlay.check.verdict import FIXES, Accepted, Verdict

from . import text
from .summed_up import more, split
from .terminal import Hanging

MOST_FAILURES, MOST_PROBES, MOST_DIFFERENCES = 10, 3, 4


def verdict(result: Verdict) -> RenderableType:
    """What users lack, the findings that may explain it, the counts, and the verdict as the last line."""
    shown, left = split(result.failures, MOST_FAILURES)
    details = [
        *(line for failure in shown for line in _failure(failure)),
        *more(len(left), "failures"),
        *text.findings(result.findings),
        *(line for one in result.accepted for line in _accepted(one)),
    ]
    last = Text(result.summary, style="bold green" if result.healthy else "bold red")
    return Group(*details, *([Text()] if details else []), *_counts(result), Hanging(last, 2))


def _failure(failure: Failure) -> Iterator[RenderableType]:
    head = f"{failure.check} {one_line(failure.where)}: {counted(len(failure.results), 'probe')}"
    yield Hanging(Text.assemble(("FAILED  ", "bold red"), (head, "bold")), 12)
    shown, left = split(failure.results, MOST_PROBES)
    lines = [("", result.line) for result in shown]
    lines += [("", f"… and {len(left)} more")] if left else []
    lines += [("last hop: ", failure.last_hop), ("fix: ", FIXES.get(failure.check, ""))]
    if cause := failure.cause:
        where = f"{cause.where}: " if cause.where else ""
        lines.append(("probable cause: ", f"{where}{cause.seen} (see below)"))
    lines += [("differs: ", line) for line in split(failure.differences, MOST_DIFFERENCES)[0]]
    for label, line in lines:
        if line:
            yield Hanging(Text.assemble("        ", (label, "dim"), one_line(line)), 12)


def _accepted(accepted: Accepted) -> Iterator[RenderableType]:
    rule = accepted.rule
    lines = [f"{one.where or 'all hosts'}: {one.seen}" for one in accepted.findings]
    lines += [result.line for result in accepted.results]
    why = one_line(rule.reason) if lines else "nothing matches this entry of `check: accept:` now"
    yield Hanging(Text(f"ACCEPTED {': '.join(filter(None, (rule.finding, why)))}", style="dim"), 12)
    shown, left = split(lines, MOST_PROBES)
    for line in (*shown, *([f"… and {len(left)} more"] if left else [])):
        yield Hanging(Text(f"        {one_line(line)}", style="dim"), 12)


def _counts(result: Verdict) -> Iterator[Text]:
    for kind in KINDS:
        counts = {state: result.counts.get((kind, state), 0) for state in (FAILED, PASSED, ACCEPTED)}
        words = ", ".join(f"{count} {state}" for state, count in counts.items() if count)
        yield Text(f"{kind:<8}{words or 'nothing to probe'}", style="red" if counts[FAILED] else "")
    if proof := result.proof:
        green = f"{len(proof.pairs) - len(proof.red)} of {len(proof.pairs)} directed pairs green"
        hint = "; `fab validate-overlay` shows more" if proof.failed else ""
        yield Text(f"proof   {green} on {proof.network}{hint}", style="red" if proof.failed else "")
