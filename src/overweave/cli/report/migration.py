"""A move to a swarm, turn by turn, as text and for ``--json``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.core.findings import Finding
from overweave.hosts.migrate.turn import Turn
from overweave.overlay.proof.matrix import Matrix
from overweave.remote.steps import Plan

from . import data, text
from .serialise import Data, keys, plain, report

APART = (
    "until the last host has moved, containers on moved hosts can't reach those on the others; a host's "
    "containers run again after some seconds, or up to 10 more if one does not end on SIGTERM"
)


def turns(findings: Sequence[Finding], moves: Sequence[Turn], order: Sequence[str]) -> RenderableType:
    parts = text.findings(findings)
    hosts = [turn.host for turn in moves if turn.host]
    for turn in moves:
        if turn.host:
            number = hosts.index(turn.host) + 1
            parts.append(Text(f"turn {number} of {len(hosts)}: {turn.host}", style="bold"))
        parts.append(text.plan(turn.plan, order))
        if turn.host:
            parts.append(f"stops meanwhile: {', '.join(turn.stops) or 'nothing of a user'}")
        if turn.proves:
            parts.append(f"proven after it: {', '.join(turn.proves)}")
    if len(hosts) > 1:
        parts.append(APART)
    return Group(*parts) if moves else Group(*parts, "nothing to do")


def planned(to: str, findings: Sequence[Finding], moves: Sequence[Turn]) -> Data:
    return report("migration-plan", to=to, findings=findings, turns=moves)


def moved(to: str, moves: Sequence[Turn], proof: Matrix | None, seconds: float) -> Data:
    """``proof`` is null if there was nothing to do."""
    return report("migration", to=to, changed=bool(moves), seconds=seconds, turns=moves, proof=proof)


def ended(plan: Plan, proof: Matrix | None, seconds: float) -> Data:
    """``proof`` is null if nothing was done."""
    changed = bool(plan) and proof is not None
    return report("migration-end", **data.applied(plan, proof, seconds) | {"changed": changed})


@plain.register
def _turn(turn: Turn) -> Data:
    """``host`` is null for what is done on all hosts."""
    return keys(turn, "host stops proves", host=turn.host or None, stages=turn.plan.stages)
