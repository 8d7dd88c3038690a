"""Prints the warnings of a run's plans: each once, before the next question or at the end."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from rich.console import Group
from rich.text import Text

from overweave.cli.report.terminal import write_to_log
from overweave.core.printable import to_safe_line

if TYPE_CHECKING:
    from overweave.core.findings import Finding
    from overweave.remote.steps import Plan

    from .runner import TaskRun

MAX_WARNING_LENGTH = 2000


def list_move_warnings(plan: Plan) -> list[str]:
    """Return what a plan's moves to a new network may leave for the user to do."""
    from overweave.remote.steps.endpoints import DetachContainer

    steps = (step for step in plan.steps if isinstance(step, DetachContainer) and step.warning)
    return [*dict.fromkeys(step.warning for step in steps)]


def announce_warnings(run: TaskRun, warnings: Sequence[Finding | str]) -> None:
    """Have those warnings printed which no earlier plan of this run had."""
    if new := [warning for warning in warnings if warning not in run.warnings]:
        run.warnings.extend(new)
        write_to_log(shown := render_warnings(new))
        run.progress.print_with_warnings(partial(run.print, shown))


def render_warnings(warnings: Sequence[Finding | str]) -> Group:
    """Render the findings, and then the sentences."""
    # Imported late: a run with nothing to do shows no plan.
    from overweave.cli.report.findings_text import render_findings

    findings = [warning for warning in warnings if not isinstance(warning, str)]
    sentences = (to_safe_line(text, MAX_WARNING_LENGTH) for text in warnings if isinstance(text, str))
    return Group(*render_findings(findings), *(Text(f"warning: {s}", style="yellow") for s in sentences))
