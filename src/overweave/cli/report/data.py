"""What machines read: plain dictionaries with a version, for ``--json``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any

from overweave.backends.choice import Abilities
from overweave.core.findings import Finding, Preflight
from overweave.overlay.doctor.fault import Checkup
from overweave.overlay.layers import layer_of
from overweave.overlay.proof.matrix import Matrix, Verdict
from overweave.overlay.status import State
from overweave.remote.apply.world import Done
from overweave.remote.audit import stamp
from overweave.remote.facts.audit_log import AuditLog, Entry
from overweave.remote.steps import Plan, PutKeys, WriteFile

from .numbers import finite

VERSION = 1
"""Rises when a key changes its meaning or disappears. New keys don't raise it."""


def matrix(result: Matrix) -> dict[str, Any]:
    """A proof; docs/reference/proof.schema.json says what the keys mean."""
    return {
        "version": VERSION,
        "kind": "proof",
        "network": result.network,
        "green": result.green,
        "seconds": round(result.seconds, 3),
        "hosts": list(result.hosts),
        "checks": list(result.checks),
        "between": result.between,
        "median": finite(result.median),
        "pairs": [
            {
                "from": pair.source,
                "to": pair.target,
                "green": pair.green,
                "cell": result.cell(pair.source, pair.target).value,
                "failed": list(pair.failed),
                "checks": _verdicts_data(pair.checks),
                "underlay": _verdicts_data(pair.underlay),
            }
            for pair in result.pairs
        ],
        "evidence": {host: asdict(evidence) for host, evidence in result.evidence.items()},
        "causes": [cause.summary for cause in result.causes],
        "diagnosis": [
            {
                "rule": cause.rule,
                "where": cause.where,
                "seen": cause.seen,
                "fix": cause.fix,
                "issues": list(cause.issues),
                "pairs": [list(pair) for pair in cause.pairs],
                **(
                    {"check": cause.check, "host": cause.host, "effects": list(cause.effects)}
                    if cause.check
                    else {}
                ),
            }
            for cause in result.causes
        ],
        "left_out": dict(result.left_out),
        **({"closed": dict(result.closed)} if result.closed else {}),
        "without_perl": list(result.without_perl),
        "isolation": [
            {"from": tried.source, "to": tried.target, "reached": tried.reached} for tried in result.isolation
        ],
        "outside": [
            {"from": tried.source, "to": tried.target, "reached": tried.reached, "wanted": tried.wanted}
            for tried in result.outside
        ],
        "clear": _clear_data(result) if result.traffic else None,
    }


def _clear_data(result: Matrix) -> dict[str, Any]:
    return {
        "encryption": result.encryption,
        "packets": result.clear,
        "encrypted": result.encrypted,
        "hosts": {
            host: {
                "packets": sent.clear,
                "encrypted": sent.encrypted,
                "seen": list(sent.seen),
                "wrong": sent.wrong,
            }
            for host, sent in result.traffic.items()
        },
    }


def _verdicts_data(verdicts: Mapping[str, Verdict]) -> dict[str, Any]:
    return {
        check: {
            "ok": verdict.ok,
            "detail": verdict.detail,
            "milliseconds": finite(verdict.milliseconds),
            "loss": finite(verdict.loss),
        }
        for check, verdict in verdicts.items()
    }


def plan(result: Plan) -> dict[str, Any]:
    return {
        "version": VERSION,
        "kind": "plan",
        "empty": not result,
        "stages": [
            {
                "title": stage.title,
                "steps": [
                    {
                        "host": step.host,
                        "step": type(step).__name__,
                        "does": str(step),
                        "why": step.why,
                        "restarts": list(step.restarts),
                        "destructive": step.destructive,
                        **(
                            {"path": step.path, "content": step.content, "previous": step.previous}
                            if isinstance(step, WriteFile)
                            else {}
                        ),
                        **({"keys": _keys(step)} if isinstance(step, PutKeys) else {}),
                    }
                    for step in stage.steps
                ],
            }
            for stage in result.stages
        ],
    }


def _keys(step: PutKeys) -> list[dict[str, str | None]]:
    """``old`` and ``new`` are null if there is no such key."""

    def decoded(value: bytes | None) -> str | None:
        return None if value is None else value.decode(errors="replace")

    return [{"key": write.key, "old": decoded(write.old), "new": decoded(write.new)} for write in step.writes]


def rebuilt(written: Plan, seconds: float, proof: Matrix | None = None) -> dict[str, Any]:
    """``seconds`` is the time of the whole run. ``proof`` is null if nothing was written, or if the
    inventory's network does not exist."""
    return {
        "version": VERSION,
        "kind": "store-rebuild",
        "changed": bool(written),
        "seconds": round(seconds, 3),
        "stages": plan(written)["stages"],
        "proof": None if proof is None else matrix(proof),
    }


def preflight(result: Preflight) -> dict[str, Any]:
    return {
        "version": VERSION,
        "kind": "preflight",
        "passed": result.passed,
        "seconds": round(result.seconds, 3),
        "hosts": list(result.hosts),
        "findings": [finding(found) for found in result.findings],
    }


def finding(item: Finding) -> dict[str, Any]:
    """``peer`` is "" if the finding is not about a direction. Its ``effects`` have no remedy."""
    return {
        "check": item.check,
        "severity": item.severity.value,
        "host": item.host,
        "peer": item.peer,
        "seen": item.seen,
        "matters": item.matters,
        "fix": item.fix,
        "layer": layer_of(item.check).value,
        "effects": [finding(replace(effect, fix="")) for effect in item.effects],
    }


def checkup(result: Checkup) -> dict[str, Any]:
    """``repair`` lists what `fab repair` would do about a finding. It is empty if that can do nothing."""
    return {
        "version": VERSION,
        "kind": "doctor",
        "healthy": result.healthy,
        "seconds": round(result.seconds, 3),
        "hosts": list(result.hosts),
        "findings": [
            finding(fault.finding) | {"repair": [str(step) for step in fault.remedies]}
            for fault in result.faults
        ],
    }


def repair(
    before: Checkup, planned: Plan, done: Done, after: Checkup, seconds: float, error: object = None
) -> dict[str, Any]:
    """``seconds`` is the time of the whole run, ``islands`` are those that the gossip had, and ``error`` is
    what ended the run, if anything did."""
    return {
        "version": VERSION,
        "kind": "repair",
        "healthy": after.healthy,
        "changed": bool(done.steps),
        "seconds": round(seconds, 3),
        "islands": [list(island) for island in done.islands],
        "before": checkup(before)["findings"],
        "stages": plan(planned)["stages"],
        "after": checkup(after)["findings"],
        "error": None if error is None else str(error),
    }


def audit(entries: Sequence[Entry], logs: Mapping[str, AuditLog]) -> dict[str, Any]:
    return {
        "version": VERSION,
        "kind": "audit",
        "entries": [
            {
                "time": stamp(entry.time),
                "host": entry.host,
                "run": entry.run,
                "kind": entry.kind,
                "task": entry.task,
                "who": entry.who,
                "sudo_user": entry.sudo_user,
                "from": entry.came_from,
                "overweave": entry.version,
                "plan": entry.plan,
                "steps": list(entry.steps),
                "step": entry.about,
                "outcome": entry.outcome,
                "seconds": entry.seconds,
                "error": entry.error,
            }
            for entry in entries
        ],
        "unreadable": {host: list(log.broken) for host, log in logs.items() if log.broken},
        "older_left_out": [host for host, log in logs.items() if log.cut],
    }


def backends(result: Abilities) -> dict[str, Any]:
    return {"version": VERSION, "kind": "backends", "fits": result.fits, **asdict(result)}


def state(result: State) -> dict[str, Any]:
    values = asdict(result)
    del values["words"]  # They are for people.
    values |= values.pop("data")
    return {"version": VERSION, "kind": "status", "healthy": result.healthy, **values}
