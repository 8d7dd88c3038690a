"""`overweave check` as metrics for node_exporter's textfile collector. Pure.

The collector may read the files of a monitor and of a proof, too. So a metric that the monitor also has keeps
its help text, and lacks its label ``host``; no metric has the name of a proof's. The number of series does
not depend on the containers, and grows with the fleet only where further hosts have sites.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from datetime import datetime

from overweave.agent.model.records import ACCEPTED, FAILED, KINDS, PASSED, SUSPECT
from overweave.agent.model.visit_health import judge_visits
from overweave.agent.monitor.sites import list_site_figures, list_site_samples, shorten_url
from overweave.agent.monitor.state import MAX_SERIES, METRIC_HELP, count_project_problems
from overweave.checks.check.verdict import CheckVerdict
from overweave.cli.report.proof.prometheus import Sample, format_textfile
from overweave.core.findings import Severity

SHARED_WITH_MONITOR = (
    "healthy",
    "containers",
    "probes",
    "probe_failed",
    "ports_closed",
    "project_problems",
    "visit_ok",
    "certificate_expiry_timestamp_seconds",
)
METRICS = {f"overweave_{name}": f"{METRIC_HELP[name]}." for name in SHARED_WITH_MONITOR} | {
    "overweave_check_findings": "Findings that the inventory does not accept.",
    "overweave_check_error": f"1 for each of the first {MAX_SERIES} findings that are errors.",
    "overweave_check_proof_green": "Whether the proof between the anchors of all hosts ran, and is green.",
    "overweave_check_incomplete": "1 with the reason if the check could not ask all hosts; else absent.",
    "overweave_check_seconds": "How long the check took.",
    "overweave_check_timestamp_seconds": "When the check ended, since the epoch.",
}


def format_check_metrics(
    result: CheckVerdict | None, network: str, ended_at: datetime, *, reason: str = "", message: str = ""
) -> str:
    """Return the result of `overweave check` as a Prometheus text file.

    ``result`` is None if the run reached no verdict. ``reason`` (one word, a label) and ``message`` (a
    comment) say why the run is incomplete.
    """
    samples: list[Sample] = [
        ("healthy", {}, bool(result and result.healthy)),
        *(_list_verdict_samples(result, complete=not reason) if result else ()),
        *(_list_visit_samples(result, ended_at.timestamp()) if result else ()),
        *([("check_incomplete", {"reason": reason}, 1)] if reason else ()),
        ("check_seconds", {}, round(result.seconds, 3) if result else 0),
        ("check_timestamp_seconds", {}, ended_at.timestamp()),
    ]
    prefixed_samples = (
        (f"overweave_{name}", {"network": network, **labels}, value) for name, labels, value in samples
    )
    return format_textfile(METRICS, prefixed_samples, message)


def _list_verdict_samples(result: CheckVerdict, *, complete: bool) -> Iterator[Sample]:
    """Yield the Prometheus samples for a check's probes and findings. ``complete`` is false if some hosts
    were not checked."""
    yield "containers", {}, result.probed.containers
    for kind in KINDS:
        for state in (PASSED, FAILED, ACCEPTED):
            yield "probes", {"kind": kind, "result": state}, result.counts.get((kind, state), 0)
    # The first probe of each failure comes first, so that a large failure does not hide the others.
    failed = [r for failure in result.failures for r in failure.results[:1]]
    failed += [r for failure in result.failures for r in failure.results[1:MAX_SERIES]]
    for r in failed[:MAX_SERIES]:
        endpoint_labels = {"source_host": r.source_host, "container": r.source, "target_host": r.target_host}
        network_label = {"network": r.network} if r.network else {}
        yield "probe_failed", {"check": r.check, **network_label, **endpoint_labels, "target": r.target}, 1
    yield "ports_closed", {}, sum(r.state == SUSPECT for r in result.probed.results)
    for labels, value in count_project_problems((f.check, f.severity) for f in result.findings):
        yield "project_problems", dict(labels), value
    count = Counter(finding.severity for finding in result.findings)
    for severity in Severity:
        yield "check_findings", {"severity": severity}, count[severity]
    for finding in result.errors[:MAX_SERIES]:
        yield "check_error", {"check": finding.check, "where": finding.where}, 1
    yield "check_proof_green", {}, bool(complete and result.proof and result.proof.green)


def _list_visit_samples(result: CheckVerdict, now: float) -> Iterator[Sample]:
    """Yield the samples of each host's sites. One fails only if its error is not accepted."""
    errors = {(found.host, found.check, *found.containers) for found in result.errors}
    for host, visits in result.visits.items():
        failed_urls = {
            shorten_url(ailment.path)
            for _, ailment in judge_visits(visits, host, now)
            if ailment.is_error and (host, ailment.check, ailment.alias, ailment.container) in errors
        }
        for name, series in list_site_samples(list_site_figures(visits, host, failed_urls)).items():
            yield from ((name, {**dict(labels), "target_host": host}, value) for labels, value in series)
