"""`fab check` for ``--json``. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.agent.records import ACCEPTED, FAILED, KINDS, PASSED, Result
from overweave.overlay.check.reach import Reach
from overweave.overlay.check.verdict import Verdict

from . import data
from .serialise import Data, keys, report


def verdict(result: Verdict) -> Data:
    states = (PASSED, FAILED, ACCEPTED)
    return report(
        "check",
        result,
        "healthy summary seconds hosts",
        containers=result.probed.containers,
        probes={kind: {state: result.counts.get((kind, state), 0) for state in states} for kind in KINDS},
        failures=[
            keys(one, "check where hosts cause last_hop differences", probes=_probes(one.results))
            for one in result.failures
        ],
        findings=result.findings,
        accepted=[
            keys(
                one.rule,
                "finding hosts containers reason",
                findings=one.findings,
                probes=_probes(one.results),
            )
            for one in result.accepted
        ],
        policy=_reach(result.reach) if result.reach else None,
        proof=data.matrix(result.proof) if result.proof else None,
    )


def _reach(reach: Reach) -> Data:
    return keys(
        reach, "groups", pairs=[keys(cell, "from to open closed holes blocked") for cell in reach.cells]
    )


def _probes(results: Iterable[Result]) -> list[Data]:
    return [keys(result, "check network source_host source target_host target problem") for result in results]
