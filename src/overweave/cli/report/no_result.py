"""The reports of a run that ended without a result, in every format. Pure.

They replace those of an earlier run, whose green would otherwise outlive an outage.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field
from datetime import datetime
from html import escape
from typing import Any

from overweave.checks.check.verdict import CheckVerdict
from overweave.checks.probing.check_probes import ProbeOutcome
from overweave.checks.proof.matrix import Matrix
from overweave.core.findings import error
from overweave.core.frozen import frozen
from overweave.core.not_asked import UnreachableHosts
from overweave.core.printable import to_safe_line, to_safe_text
from overweave.core.render import render_template_text

from . import data, not_asked, svg
from .check import check_data, check_metrics
from .proof import junit, prometheus
from .proof.html import read_page_asset
from .serialise import build_json_report

PROOF_TASKS = ("validate-overlay", "deploy-overlay")
"""Tasks whose JSON has the schema of a proof."""
VERDICT_KEYS = ("green", "healthy", "passed", "ok")
"""The keys under which the JSON of one task or another says that all is well."""
REASON_BY_EXIT_CODE = {
    0: "untested",
    2: "usage",
    3: "unreachable",
    4: "refused",
    6: "timeout",
    130: "interrupted",
}
"""The reason for each exit code. Any other code means "failed"."""
MAX_SVG_LINES = 30


@frozen
class NoResult:
    """A run of a task that ended without producing its result.

    - ``message``: the error with its remedy.
    - ``at``: when the run ended.
    - ``hosts``: the run's hosts; empty if the inventory could not be read.
    - ``locked``: whether the run failed because a lock was held.
    - ``missing``: the hosts that did not answer.
    """

    task: str
    message: str
    exit_code: int
    at: datetime
    network: str
    hosts: tuple[str, ...] = ()
    dry_run: bool = False
    locked: bool = False
    missing: UnreachableHosts = field(default_factory=UnreachableHosts)

    @property
    def reason(self) -> str:
        """One word for why the run has no result, from a small set that suits a metric's label."""
        return "locked" if self.locked else REASON_BY_EXIT_CODE.get(self.exit_code, "failed")

    @property
    def is_check(self) -> bool:
        """Whether the task was `overweave check`, whose reports have a format of their own."""
        return self.task == "check"

    @property
    def proof(self) -> Matrix:
        """An empty connectivity test result, with the run's hosts and no measured pairs."""
        return Matrix(self.network, self.hosts, (), {}, checks=())


def no_result_to_json(result: NoResult) -> dict[str, Any]:
    error_keys: dict[str, Any] = {"task": result.task, "reason": result.reason, "error": result.message}
    error_keys |= {"exit_code": result.exit_code, **not_asked.not_asked_to_json(result.missing)}
    if result.task in PROOF_TASKS and not result.dry_run:
        return data.proof_to_json(result.proof) | error_keys
    if result.is_check:
        findings = (error("check.unmeasured", result.message),)
        return (
            check_data.verdict_to_json(CheckVerdict(result.hosts, ProbeOutcome(), (), findings, (), None, 0))
            | error_keys
        )
    verdicts = dict.fromkeys(VERDICT_KEYS if result.exit_code and not result.dry_run else (), False)
    return build_json_report("no-result", **verdicts, **error_keys)


def _format_metrics(result: NoResult) -> str:
    if result.is_check:
        return check_metrics.format_check_metrics(
            None, result.network, result.at, reason=result.reason, message=result.message
        )
    return prometheus.format_proof_metrics(
        result.proof, result.at, reason=result.reason, message=result.message
    )


def _format_junit(result: NoResult) -> str:
    run_kind = "check" if result.is_check else "proof"
    return junit.format_not_run_junit(
        result.network, run_kind, result.at, result.reason, result.message, skipped=not result.exit_code
    )


def _render_html_page(result: NoResult) -> str:
    return render_template_text(
        read_page_asset("no-result.html.j2"),
        verdict="healthy" if result.is_check else "proven",
        network=escape(to_safe_line(result.network)),
        about=escape(_format_headline(result)),
        message=escape(to_safe_text(result.message)),
    )


def _render_svg(result: NoResult) -> str:
    rows = [_format_headline(result), *result.message.splitlines()[:MAX_SVG_LINES]]
    parts = (
        f'<text x="16" y="{28 + 22 * n}">{svg.escape_svg_text(row, 160)}</text>' for n, row in enumerate(rows)
    )
    return svg.build_svg_document(".page { fill: var(--page); }", 1100, 22 * len(rows) + 24, parts)


def _format_headline(result: NoResult) -> str:
    return f"{result.task} has no result: exit code {result.exit_code} at {result.at:%Y-%m-%d %H:%M:%S %Z}"


FORMATTERS: Mapping[str, Callable[[NoResult], str]] = {
    "prometheus": _format_metrics,
    "junit": _format_junit,
    "html": _render_html_page,
    "svg": _render_svg,
    "timeline": _render_svg,
}
"""The formatter for each report option except ``--json``."""
