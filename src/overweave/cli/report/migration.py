"""A move to a swarm, turn by turn, as text and for ``--json``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.checks.proof.matrix import Matrix
from overweave.core.findings import Finding
from overweave.operations.migrate.turn import MigrationTurn
from overweave.remote.steps import Plan

from . import data, findings_text, plan_text
from .serialise import JsonObject, build_json_report, pick_attributes, to_json_value

SPLIT_NETWORK_WARNING = (
    "until the last host has moved, containers on moved hosts can't reach those on the others; a host's "
    "containers run again after some seconds, or up to 10 more if one does not end on SIGTERM"
)


def render_migration_plan(
    findings: Sequence[Finding], moves: Sequence[MigrationTurn], host_order: Sequence[str]
) -> RenderableType:
    """Render the findings, then each host's part of a backend migration (``moves``): its steps, what it
    stops, and what is tested after it."""
    parts = findings_text.render_findings(findings)
    hosts = [turn.host for turn in moves if turn.host]
    for turn in moves:
        if turn.host:
            number = hosts.index(turn.host) + 1
            parts.append(Text(f"turn {number} of {len(hosts)}: {turn.host}", style="bold"))
        parts.append(plan_text.render_plan(turn.plan, host_order))
        if turn.host:
            parts.append(f"stops meanwhile: {', '.join(turn.stops) or 'nothing of a user'}")
        if turn.proves:
            parts.append(f"proven after it: {', '.join(turn.proves)}")
    if len(hosts) > 1:
        parts.append(SPLIT_NETWORK_WARNING)
    return Group(*parts) if moves else Group(*parts, "nothing to do")


def migration_plan_to_json(
    to: str, findings: Sequence[Finding], moves: Sequence[MigrationTurn]
) -> JsonObject:
    """Return the JSON report of a planned migration to the backend ``to``. ``moves`` has each host's part."""
    return build_json_report("migration-plan", to=to, findings=findings, turns=moves)


def migration_to_json(
    to: str, moves: Sequence[MigrationTurn], proof: Matrix | None, seconds: float
) -> JsonObject:
    """Return the JSON report of a migration to the backend ``to``.

    ``moves`` has each host's part. ``proof`` is the final connectivity test, or None if there was nothing to
    do.
    """
    return build_json_report(
        "migration", to=to, changed=bool(moves), seconds=seconds, turns=moves, proof=proof
    )


def migration_end_to_json(plan: Plan, proof: Matrix | None, seconds: float) -> JsonObject:
    """Return the JSON report of `overweave migrate --finish`. ``proof`` is the connectivity test after it, or
    None if nothing was done."""
    changed = bool(plan) and proof is not None
    return build_json_report(
        "migration-end", **data.applied_plan_to_json(plan, proof, seconds) | {"changed": changed}
    )


@to_json_value.register
def _turn_to_json(turn: MigrationTurn) -> JsonObject:
    """Convert one host's part of a migration to JSON. The key ``host`` is null for a part that runs on all
    hosts."""
    return pick_attributes(turn, "host stops proves", host=turn.host or None, stages=turn.plan.stages)
