"""The reports of a run that ended without a result, in every format. Pure.

They replace those of an earlier run, whose green would otherwise outlive an outage.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field
from datetime import datetime
from html import escape
from typing import Any

from overweave.core.findings import error
from overweave.core.frozen import frozen
from overweave.core.not_asked import NotAsked
from overweave.core.printable import lines, one_line
from overweave.core.render import fill
from overweave.overlay.check.probes import Probed
from overweave.overlay.check.verdict import Verdict
from overweave.overlay.proof.matrix import Matrix

from . import check_data, check_metrics, data, junit, not_asked, prometheus, svg
from .html import page_file
from .serialise import report

PROVING = ("validate-overlay", "deploy-overlay")
"""Tasks whose JSON has the schema of a proof."""
VERDICTS = ("green", "healthy", "passed", "ok")
"""The keys under which the JSON of one task or another says that all is well."""
REASONS = {0: "untested", 2: "usage", 3: "unreachable", 4: "refused", 6: "timeout", 130: "interrupted"}
"""By exit code; any other is "failed"."""
MOST_LINES = 30


@frozen
class NoResult:
    """``message`` is the error with its remedy. ``hosts`` is empty if the inventory could not be read."""

    task: str
    message: str
    exit_code: int
    at: datetime
    network: str
    hosts: tuple[str, ...] = ()
    dry_run: bool = False
    locked: bool = False
    missing: NotAsked = field(default_factory=NotAsked)

    @property
    def reason(self) -> str:
        """One of a few words, for a label."""
        return "locked" if self.locked else REASONS.get(self.exit_code, "failed")

    @property
    def is_check(self) -> bool:
        return self.task == "check"

    @property
    def proof(self) -> Matrix:
        return Matrix(self.network, self.hosts, (), {}, checks=())


def as_data(result: NoResult) -> dict[str, Any]:
    why: dict[str, Any] = {"task": result.task, "reason": result.reason, "error": result.message}
    why |= {"exit_code": result.exit_code, **not_asked.data(result.missing)}
    if result.task in PROVING and not result.dry_run:
        return data.matrix(result.proof) | why
    if result.is_check:
        findings = (error("check.unmeasured", result.message),)
        return check_data.verdict(Verdict(result.hosts, Probed(), (), findings, (), None, 0)) | why
    verdicts = dict.fromkeys(VERDICTS if result.exit_code and not result.dry_run else (), False)
    return report("no-result", **verdicts, **why)


def _metrics(it: NoResult) -> str:
    if it.is_check:
        return check_metrics.metrics(None, it.network, it.at, reason=it.reason, message=it.message)
    return prometheus.prometheus(it.proof, it.at, reason=it.reason, message=it.message)


def _junit(it: NoResult) -> str:
    what = "check" if it.is_check else "proof"
    return junit.not_run(it.network, what, it.at, it.reason, it.message, skipped=not it.exit_code)


def _page(result: NoResult) -> str:
    return fill(
        page_file("no-result.html.j2"),
        verdict="healthy" if result.is_check else "proven",
        network=escape(one_line(result.network)),
        about=escape(_about(result)),
        message=escape(lines(result.message)),
    )


def _picture(result: NoResult) -> str:
    rows = [_about(result), *result.message.splitlines()[:MOST_LINES]]
    parts = (f'<text x="16" y="{28 + 22 * n}">{svg.escaped(row, 160)}</text>' for n, row in enumerate(rows))
    return svg.picture(".page { fill: var(--page); }", 1100, 22 * len(rows) + 24, parts)


def _about(result: NoResult) -> str:
    return f"{result.task} has no result: exit code {result.exit_code} at {result.at:%Y-%m-%d %H:%M:%S %Z}"


FORMATS: Mapping[str, Callable[[NoResult], str]] = {
    "prometheus": _metrics,
    "junit": _junit,
    "html": _page,
    "svg": _picture,
    "timeline": _picture,
}
"""By option, besides ``--json``."""
