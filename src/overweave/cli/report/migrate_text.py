"""A move to a swarm, turn by turn, for people."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.core.findings import Finding
from overweave.hosts.migrate.turn import Turn

from . import text

APART = (
    "until the last host has moved, containers on moved hosts can't reach those on the others; a host's "
    "containers run again after some seconds, or up to 10 more if one does not end on SIGTERM"
)


def turns(findings: Iterable[Finding], moves: Sequence[Turn], order: Sequence[str]) -> RenderableType:
    if not moves:
        return Group(*text.findings(findings), Text("nothing to do"))
    parts: list[RenderableType] = [*text.findings(findings)]
    hosts = [turn.host for turn in moves if turn.host]
    for turn in moves:
        if turn.host:
            parts.append(
                Text(f"turn {hosts.index(turn.host) + 1} of {len(hosts)}: {turn.host}", style="bold")
            )
        parts.append(text.plan(turn.plan, order))
        if turn.host:
            parts.append(Text(f"stops meanwhile: {', '.join(turn.stops) or 'nothing of a user'}"))
        if turn.proves:
            parts.append(Text(f"proven after it: {', '.join(turn.proves)}"))
    if len(hosts) > 1:
        parts.append(Text(APART))
    return Group(*parts)
