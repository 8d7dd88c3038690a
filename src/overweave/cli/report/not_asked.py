"""Reports hosts that did not answer, as text and for --json. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from rich.console import RenderableType
from rich.text import Text

from overweave.core.not_asked import NotAsked
from overweave.core.printable import one_line
from overweave.overlay.proof.matrix import Matrix

from .terminal import Hanging


def lines(missing: NotAsked) -> Iterator[RenderableType]:
    """Each host with its reason, and what to do about it."""
    for host, why, fix in missing.lines():
        yield Hanging(Text.assemble((f"{host} was not asked", "bold red"), f": {one_line(why, 300)}"), 6)
        if fix:
            yield Hanging(Text(f"  -> {one_line(fix, 300)}", style="dim"), 6)


def reasons(missing: NotAsked) -> str:
    return "; ".join(f"{host} was not asked: {why}" for host, why, _ in missing.lines())


def in_proof(result: Matrix, missing: NotAsked) -> Matrix:
    """The proof with all hosts. The pairs of those that were not asked are not measured."""
    return replace(result, hosts=tuple(h for h in missing.hosts or result.hosts if h not in result.closed))


def data(missing: NotAsked) -> dict[str, Any]:
    """The keys that every read-only report has besides its own."""
    return {"not_asked": [{"host": host, "why": why, "fix": fix} for host, why, fix in missing.lines()]}


def added(values: Mapping[str, Any], missing: NotAsked) -> dict[str, Any]:
    """A report with these keys. What the other hosts say is no verdict on the fleet."""
    verdicts = {verdict: False for verdict in ("green", "healthy") if missing and verdict in values}
    return {**values, **data(missing), **verdicts}
