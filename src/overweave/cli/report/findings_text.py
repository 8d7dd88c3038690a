"""Renders findings for people, each with its reason and its fix."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.core.findings import Finding, Preflight, Severity
from overweave.core.grouping import group_by_key
from overweave.core.wording import format_count

from .terminal import HangingLine
from .truncation import (
    elide_middle,
    format_host_ranges,
    render_json_only_count,
    split_at_limit,
)

if TYPE_CHECKING:
    from overweave.fleet.fault import Checkup

MAX_EFFECTS = 5
SEVERITY_STYLES = {Severity.ERROR: "bold red", Severity.WARNING: "yellow", Severity.NOTE: "dim"}


def render_preflight(result: Preflight) -> RenderableType:
    """Render the number of findings of each severity, and then each finding with its reason and its fix."""
    verdict = ("preflight passed", "bold green") if result.passed else ("preflight FAILED", "bold red")
    headline = Text.assemble(
        verdict, f" on {_format_finding_totals(result.hosts, result.findings, result.seconds)}"
    )
    return Group(headline, *render_findings(result.findings))


def render_findings(all_findings: Iterable[Finding]) -> list[RenderableType]:
    """Render each finding with its reason and its fix. A finding that several hosts share is shown once."""
    shown, omitted = split_at_limit(group_same_findings(all_findings))
    kinds = Counter(f"{finding.check} ({finding.severity})" for group in omitted for finding in group)
    rest = [
        *render_json_only_count(kinds.total()),
        HangingLine(Text("  " + ", ".join(f"{count} of {kind}" for kind, count in kinds.items())), 2),
    ]
    return [*_render_finding_groups(shown), *(rest if omitted else ())]


def _render_finding_groups(groups: Iterable[Sequence[Finding]]) -> Iterator[RenderableType]:
    for finding, *others in groups:
        severity = f"{finding.severity.upper():<8}", SEVERITY_STYLES[finding.severity]
        location = f"{format_finding_location([finding, *others])}: ", "bold"
        yield HangingLine(Text.assemble(severity, location, elide_middle(finding.seen)), 12)
        log = (("    " if number else "log:", line) for number, line in enumerate(finding.log))
        for label, line in (*log, ("why:", finding.matters), ("fix:", finding.fix)):
            if line:
                yield HangingLine(Text(f"        {label} {line}", style="dim"), 13)
        yield from _render_effects([effect for member in (finding, *others) for effect in member.effects])


def _render_effects(effects: Sequence[Finding]) -> Iterator[RenderableType]:
    """Yield indented lines for the findings that are consequences of another finding."""
    groups = group_same_findings(effects)
    lines = [
        f"{format_finding_location(group)}: {elide_middle(group[0].seen)}" for group in groups[:MAX_EFFECTS]
    ]
    if omitted_count := sum(map(len, groups[MAX_EFFECTS:])):
        lines.append(f"… and {omitted_count} more; all are in --json")
    for number, line in enumerate(lines):
        yield HangingLine(Text(f"        {'    ' if number else 'so: '} {line}", style="dim"), 15)


def format_finding_location(group: Sequence[Finding]) -> str:
    """Return the host or hosts that a group of identical findings concerns."""
    return (
        format_host_ranges([finding.host for finding in group])
        if group[1:]
        else group[0].where or "all hosts"
    )


def group_same_findings(findings: Iterable[Finding]) -> list[list[Finding]]:
    """Groups findings that differ only in their host. The groups have the order of their first findings."""
    return list(
        group_by_key(
            (finding if finding.peer else replace(finding, host=""), finding) for finding in findings
        ).values()
    )


def render_checkup(result: Checkup) -> RenderableType:
    """Render the result of `overweave doctor`: healthy or not, then each finding with its reason and its
    fix."""
    found = [fault.finding for fault in result.faults]
    headline = Text.assemble(
        render_health_label(result.healthy),
        f": {_format_finding_totals(result.hosts, found, result.seconds)}",
    )
    unproven = Text("No packets were sent. Run `overweave check` to test from each container.", style="dim")
    return Group(headline, *render_findings(found), *([unproven] if result.healthy else []))


def render_health_label(healthy: bool) -> Text:
    return Text("healthy", "bold green") if healthy else Text("NOT healthy", "bold red")


def _format_finding_totals(hosts: Sequence[str], findings: Sequence[Finding], seconds: float) -> str:
    counts = Counter(finding.severity for finding in findings)
    found = ", ".join(format_count(counts[severity], severity) for severity in Severity if counts[severity])
    return f"{format_count(len(hosts), 'host')} in {seconds:.1f} s: {found or 'nothing found'}"
