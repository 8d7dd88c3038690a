"""`fab check` as metrics for node_exporter's textfile collector. Pure.

The collector may read the files of a monitor and of a proof, too. So a metric that the monitor also has keeps
its help text, and lacks its label ``host``; no metric has the name of a proof's. The number of series depends
neither on the fleet nor on its containers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from datetime import datetime

from overweave.agent import monitor_state
from overweave.agent.records import ACCEPTED, FAILED, KINDS, PASSED, SUSPECT
from overweave.core.findings import Severity
from overweave.overlay.check.verdict import Verdict

from .prometheus import Sample, textfile

MOST = monitor_state.MOST_SERIES
SHARED = ("healthy", "containers", "probes", "probe_failed", "ports_closed")
METRICS = {f"overweave_{name}": f"{monitor_state.METRICS[name]}." for name in SHARED} | {
    "overweave_check_findings": "Findings that the inventory does not accept.",
    "overweave_check_error": f"1 for each of the first {MOST} findings that are errors.",
    "overweave_check_proof_green": "Whether the proof between the anchors of all hosts ran, and is green.",
    "overweave_check_incomplete": "1 with the reason if the check could not ask all hosts; else absent.",
    "overweave_check_seconds": "How long the check took.",
    "overweave_check_timestamp_seconds": "When the check ended, since the epoch.",
}


def metrics(
    result: Verdict | None, network: str, at: datetime, *, reason: str = "", message: str = ""
) -> str:
    """``result`` is None for a run without one. ``reason`` and ``message``: as for a proof."""
    samples: list[Sample] = [
        ("healthy", {}, bool(result and result.healthy)),
        *(_measured(result, complete=not reason) if result else ()),
        *([("check_incomplete", {"reason": reason}, 1)] if reason else ()),
        ("check_seconds", {}, round(result.seconds, 3) if result else 0),
        ("check_timestamp_seconds", {}, at.timestamp()),
    ]
    named = ((f"overweave_{name}", {"network": network, **labels}, value) for name, labels, value in samples)
    return textfile(METRICS, named, message)


def _measured(result: Verdict, *, complete: bool) -> Iterator[Sample]:
    yield "containers", {}, result.probed.containers
    for kind in KINDS:
        for state in (PASSED, FAILED, ACCEPTED):
            yield "probes", {"kind": kind, "result": state}, result.counts.get((kind, state), 0)
    # The first probe of each failure comes first, so that a large failure does not hide the others.
    failed = [r for failure in result.failures for r in failure.results[:1]]
    failed += [r for failure in result.failures for r in failure.results[1:MOST]]
    for r in failed[:MOST]:
        ends = {"source_host": r.source_host, "container": r.source, "target_host": r.target_host}
        own = {"network": r.network} if r.network else {}
        yield "probe_failed", {"check": r.check, **own, **ends, "target": r.target}, 1
    yield "ports_closed", {}, sum(r.state == SUSPECT for r in result.probed.results)
    count = Counter(finding.severity for finding in result.findings)
    for severity in Severity:
        yield "check_findings", {"severity": severity}, count[severity]
    for finding in result.errors[:MOST]:
        yield "check_error", {"check": finding.check, "where": finding.where}, 1
    yield "check_proof_green", {}, bool(complete and result.proof and result.proof.green)
