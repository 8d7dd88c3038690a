"""Reports hosts that did not answer, as text and for --json. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from rich.console import RenderableType
from rich.text import Text

from overweave.checks.proof.matrix import Matrix
from overweave.core.not_asked import UnreachableHosts
from overweave.core.printable import to_safe_line

from .terminal import HangingLine


def render_unreachable_hosts(missing: UnreachableHosts) -> Iterator[RenderableType]:
    """Yield each host that did not answer, with the reason and the fix."""
    for host, reason, fix in missing.list_reasons():
        yield HangingLine(
            Text.assemble((f"{host} was not asked", "bold red"), f": {to_safe_line(reason, 300)}"), 6
        )
        if fix:
            yield HangingLine(Text(f"  -> {to_safe_line(fix, 300)}", style="dim"), 6)


def format_reasons(missing: UnreachableHosts) -> str:
    """Return one line that says why each unreachable host was skipped."""
    return "; ".join(f"{host} was not asked: {reason}" for host, reason, _ in missing.list_reasons())


def add_hosts_to_proof(result: Matrix, missing: UnreachableHosts) -> Matrix:
    """Return the connectivity test's result with the unreachable hosts added, so that their pairs appear as
    not measured."""
    return replace(result, hosts=tuple(h for h in missing.hosts or result.hosts if h not in result.closed))


def not_asked_to_json(missing: UnreachableHosts) -> dict[str, Any]:
    """Return the ``not_asked`` entry of a JSON report, which lists each unreachable host with the reason
    and the fix. All reports of read-only tasks have it."""
    return {
        "not_asked": [{"host": host, "why": why, "fix": fix} for host, why, fix in missing.list_reasons()]
    }


def add_to_report(values: Mapping[str, Any], missing: UnreachableHosts) -> dict[str, Any]:
    """Add the unreachable hosts to a JSON report.

    If there are any, the report's verdict becomes false: the other hosts can't speak for the whole fleet.
    """
    verdicts = {verdict: False for verdict in ("green", "healthy") if missing and verdict in values}
    return {**values, **not_asked_to_json(missing), **verdicts}
