"""A move to a swarm, for --json."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from overweave.core.findings import Finding
from overweave.hosts.migrate.turn import Turn
from overweave.overlay.proof.matrix import Matrix
from overweave.remote.steps import Plan

from . import data


def planned(to: str, findings: Iterable[Finding], turns: Iterable[Turn]) -> dict[str, Any]:
    """The plan, turn by turn. ``host`` is null for what is done on all hosts."""
    return {
        "version": data.VERSION,
        "kind": "migration-plan",
        "to": to,
        "findings": [data.finding(finding) for finding in findings],
        "turns": [_turn_data(turn) for turn in turns],
    }


def moved(to: str, turns: Iterable[Turn], proof: Matrix | None, seconds: float) -> dict[str, Any]:
    """The result. ``proof`` is null if there was nothing to do."""
    turn_data = [_turn_data(turn) for turn in turns]
    return {
        "version": data.VERSION,
        "kind": "migration",
        "to": to,
        "changed": bool(turn_data),
        "seconds": round(seconds, 3),
        "turns": turn_data,
        "proof": None if proof is None else data.matrix(proof),
    }


def ended(plan: Plan, proof: Matrix | None, seconds: float) -> dict[str, Any]:
    """The end of a move. ``proof`` is null if nothing was done."""
    return {
        "version": data.VERSION,
        "kind": "migration-end",
        "changed": bool(plan) and proof is not None,
        "seconds": round(seconds, 3),
        "stages": data.plan(plan)["stages"],
        "proof": None if proof is None else data.matrix(proof),
    }


def _turn_data(turn: Turn) -> dict[str, Any]:
    return {
        "host": turn.host or None,
        "stops": list(turn.stops),
        "proves": list(turn.proves),
        "stages": data.plan(turn.plan)["stages"],
    }
