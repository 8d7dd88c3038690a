"""`overweave check` for ``--json``. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.agent.model.records import ACCEPTED, FAILED, KINDS, PASSED, Result
from overweave.agent.model.visits import Visit
from overweave.checks.check.reach import ReachMatrix
from overweave.checks.check.verdict import CheckVerdict
from overweave.cli.report import data
from overweave.cli.report.serialise import JsonObject, build_json_report, pick_attributes


def verdict_to_json(result: CheckVerdict) -> JsonObject:
    states = (PASSED, FAILED, ACCEPTED)
    return build_json_report(
        "check",
        result,
        "healthy summary seconds hosts",
        containers=result.probed.containers,
        probes={kind: {state: result.counts.get((kind, state), 0) for state in states} for kind in KINDS},
        failures=[
            pick_attributes(
                entry, "check where hosts cause last_hop differences", probes=_probes_to_json(entry.results)
            )
            for entry in result.failures
        ],
        findings=result.findings,
        visits=[_visit_to_json(host, visit) for host, own in result.visits.items() for visit in own],
        accepted=[
            pick_attributes(
                entry.rule,
                "finding hosts containers reason",
                findings=entry.findings,
                probes=_probes_to_json(entry.results),
            )
            for entry in result.accepted
        ],
        policy=_reach_to_json(result.reach) if result.reach else None,
        proof=data.proof_to_json(result.proof) if result.proof else None,
        proofs=result.further_proofs,
    )


def _visit_to_json(host: str, visit: Visit) -> JsonObject:
    return {
        "project": visit.project,
        "service": visit.service,
        "host": host,
        "url": visit.format_url(host),
        "listed": visit.is_listed,
        "local": visit.is_local,
        "passed": visit.is_passed,
        "status": visit.answer.status or None,
        "problem": visit.answer.problem,
        "certificate_expiry": visit.answer.expiry or None,
    }


def _reach_to_json(reach: ReachMatrix) -> JsonObject:
    """Convert the matrix of which container groups reach each other, and at which ports, to JSON."""
    return pick_attributes(
        reach,
        "groups",
        pairs=[pick_attributes(cell, "from to open closed holes blocked") for cell in reach.cells],
    )


def _probes_to_json(results: Iterable[Result]) -> list[JsonObject]:
    return [
        pick_attributes(result, "check network source_host source target_host target problem")
        for result in results
    ]
