"""Reports for people, readable at 80 columns and without colour."""

from __future__ import annotations

import difflib
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.core.findings import Finding, Preflight, Severity
from overweave.core.grouping import group_by_key
from overweave.core.model import ANCHOR_PREFIX, CONSUL, ETCD, ROUTED, SWARM
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count, join_first_items
from overweave.overlay.engines.restarts import describe_deleted
from overweave.overlay.proof.matrix import Matrix
from overweave.remote.audit import BEGIN, BROKEN_OFF, OK, STEP, format_timestamp
from overweave.remote.steps import Plan, RestartEngine, Step, WriteFile
from overweave.remote.steps.packages import list_docker_install_hosts

from . import access, cuts
from .terminal import HangingLine, apply_hanging_indent, create_plain_table, summarize
from .terminal import console as console
from .terminal import width as width
from .truncation import (
    elide_middle,
    format_host_names,
    format_host_ranges,
    join_truncated,
    render_json_only_count,
    render_omitted_count,
    split_at_limit,
    split_worst_first,
    summarize_hosts,
)

if TYPE_CHECKING:
    from overweave.backends.choice import FleetBackendSupport
    from overweave.overlay.doctor.fault import Checkup
    from overweave.overlay.status import State
    from overweave.remote.facts.system.audit_log import AuditEntry, AuditLog


MAX_HOST_SECTIONS = 10
"""The maximum number of hosts whose differing steps are shown."""
MAX_EFFECTS = 5
IP_ADDRESS_PATTERN = re.compile(r"\d{1,3}(?:\.\d{1,3}){3}|[0-9a-f]{1,4}(?::[0-9a-f]{0,4}){2,7}")
STAGE_LABELS = {
    "rows": "FDB and neighbour entries",
    "authority": "CA",
    "news": "announcements",
    "left devices": "leftover devices",
    "what is given out": "allocations",
    "what was brought along": "images and records",
    "images and notes": "images and records",
}
"""What is printed for titles of stages that JSON reports must keep."""


def plan(result: Plan, order: Sequence[str]) -> RenderableType:
    """Render a plan's summary, then each host's steps with their reasons. ``order`` is the order of the
    hosts."""
    if not result:
        return Text("nothing to do")
    return apply_hanging_indent(
        [*_render_plan_summary(result), Text(), *_render_steps_by_host(result, order)]
    )


def render_applied_plan(result: Plan, order: Sequence[str]) -> RenderableType:
    """Render a plan that is about to run. A terminal gets its size, and all that it stops or removes."""
    if not result:
        return plan(result, order)
    size = (
        f"{format_count(len(result.steps), 'step')} on "
        f"{format_count(len({s.host for s in result.steps} - {''}), 'host')}"
    )
    harms = group_by_key(
        (f"{step}, because {step.why}", step.host) for step in result.steps if step.destructive
    )
    summary = [
        Text.assemble(
            (f"plan: {size}", "bold"),
            f" ({join_first_items([*dict.fromkeys(_list_stage_titles(result))], 5)})",
        ),
        *_render_plan_effects(result, brief=True),
        *(Text(f"{summarize_hosts(hosts)}: {what}", style="yellow") for what, hosts in harms.items()),
    ]
    return summarize(plan(result, order), apply_hanging_indent(summary))


def render_proof(result: Matrix) -> RenderableType:
    """Render a connectivity test's host-to-host grid, as wide as the terminal."""
    # Imported late: a run with nothing to do shows no proof.
    from .proof.matrix import matrix

    return matrix(result, width())


def describe_interruptions(plan: Plan, *also_stopped: str) -> str:
    """Describe the engines and containers that a plan stops, and the connections that its access policy
    blocks; "" for none.

    ``also_stopped`` names further things that stop.
    """
    stopped = []
    for step in plan.steps:
        if isinstance(step, RestartEngine):
            stopped.append(f"the engine of {step.host}")
            stopped += [f"{name} on {step.host}" for name in step.stops if name not in step.deletes]
    names = ", ".join([*stopped, *also_stopped])
    stops = [f"These stop for a moment: {names}.", *describe_deleted(plan)] if names else []
    return " ".join([*stops, cuts.format_cut_warning(plan)]).strip()


def _list_stage_titles(result: Plan) -> list[str]:
    return [STAGE_LABELS.get(stage.title, stage.title) for stage in result.stages]


def _render_plan_summary(result: Plan) -> Iterator[Text]:
    yield Text(f"plan, in this order: {', '.join(_list_stage_titles(result))}", style="bold")
    yield from _render_plan_effects(result)
    if VERBOSITY.get() is not Verbosity.VERBOSE and any(map(_format_file_diff, result.steps)):
        yield Text("--verbose shows what changes in files", style="dim")


def _render_plan_effects(result: Plan, *, brief: bool = False) -> Iterator[Text]:
    engines = [step.host for step in result.steps if "engine" in step.restarts]
    stopped = [
        f"{name} on {step.host}"
        for step in result.steps
        for name in step.restarts
        if name != "engine" and not name.startswith(ANCHOR_PREFIX)
    ]
    if list_docker_install_hosts(result.steps):
        yield Text("then: preflight of the new engines, and a second plan with the overlay", style="bold")
    restarts = {
        "engines that restart": summarize_hosts(engines) if brief else format_host_names(engines),
        "running containers that restart or stop": join_truncated(stopped),
    }
    if brief and not engines and not stopped:
        restarts = {"engines and containers that restart or stop": ""}
    for label, names in restarts.items():
        yield Text(f"{label}: {names or 'none'}", style="yellow" if names else "")
    yield from (Text(sentence, style="bold") for sentence in describe_deleted(result))
    yield from access.list_changes(result)
    yield from cuts.render_cuts(result)


def _render_steps_by_host(result: Plan, host_order: Sequence[str]) -> Iterator[Text]:
    """Yield each host's steps. Hosts whose steps differ only in names and addresses are shown once."""
    by_host = group_by_key((step.host, step) for step in result.steps)
    alike: dict[str, list[str]] = {}
    for host in host_order:
        if section := "\n".join(
            f"{step}{step.why}{_format_file_diff(step)}" for step in by_host.get(host, ())
        ):
            alike.setdefault(IP_ADDRESS_PATTERN.sub("", section.replace(host, "")), []).append(host)
    groups = list(alike.values())
    if split_at_limit(groups, MAX_HOST_SECTIONS)[1]:
        groups.sort(key=lambda hosts: _rank_disruption(by_host[hosts[0]]), reverse=True)
    shown, omitted = split_at_limit(groups, MAX_HOST_SECTIONS)
    for host, *others in shown:
        yield Text(host, style="bold")
        yield from _render_steps(by_host[host])
        if others:
            same = "\n  the same, with their own names and addresses"
            yield Text.assemble((format_host_names(others), "bold"), same)
    hidden = [host for hosts in omitted for host in hosts]
    steps = [step for host in hidden for step in by_host[host]]
    destructive_count = sum(step.destructive for step in steps)
    yield from render_omitted_count(
        len(steps), f"steps, {destructive_count} of them destructive, on {format_host_names(hidden)}"
    )
    if "" in by_host:
        yield Text("all hosts", style="bold")
        yield from _render_steps(by_host[""])


def _rank_disruption(steps: Sequence[Step]) -> tuple[int, int, int]:
    """Return a sort key: the numbers of destructive steps, of restarts, and of all steps."""
    return sum(step.destructive for step in steps), sum(len(step.restarts) for step in steps), len(steps)


def _render_steps(steps: Sequence[Step]) -> Iterator[Text]:
    for step in steps:
        yield Text(f"  {step}", style="yellow" if step.restarts or step.destructive else "")
        yield Text(f"      because {step.why}", style="dim")
        if VERBOSITY.get() is Verbosity.VERBOSE and (difference := _format_file_diff(step)):
            yield Text(difference, style="dim")


def _format_file_diff(step: Step) -> str:
    """Return a unified diff for a step that writes a file, or "" for any other step."""
    if not isinstance(step, WriteFile):
        return ""
    lines = difflib.unified_diff(
        step.previous.splitlines(), step.content.splitlines(), "as it is", "as it will be", lineterm="", n=1
    )
    return "\n".join(f"      {line}" for line in lines)


SEVERITY_STYLES = {Severity.ERROR: "bold red", Severity.WARNING: "yellow", Severity.NOTE: "dim"}


def render_preflight(result: Preflight) -> RenderableType:
    """Render the number of findings of each severity, and then each finding with its reason and its fix."""
    verdict = ("preflight passed", "bold green") if result.passed else ("preflight FAILED", "bold red")
    headline = Text.assemble(
        verdict, f" on {_format_finding_totals(result.hosts, result.findings, result.seconds)}"
    )
    return Group(headline, *findings(result.findings))


def findings(all_findings: Iterable[Finding]) -> list[RenderableType]:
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
        for label, line in (("why:", finding.matters), ("fix:", finding.fix)):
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
    return Group(headline, *findings(found), *([unproven] if result.healthy else []))


def render_health_label(healthy: bool) -> Text:
    return Text("healthy", "bold green") if healthy else Text("NOT healthy", "bold red")


def _format_finding_totals(hosts: Sequence[str], findings: Sequence[Finding], seconds: float) -> str:
    counts = Counter(finding.severity for finding in findings)
    found = ", ".join(format_count(counts[severity], severity) for severity in Severity if counts[severity])
    return f"{format_count(len(hosts), 'host')} in {seconds:.1f} s: {found or 'nothing found'}"


def render_backends(result: FleetBackendSupport) -> RenderableType:
    """Render which host supports which backend, and which backend a deployment would choose."""
    advisory_column = ["advisories"] if any(host.advisories for host in result.hosts) else []
    table = create_plain_table("host", "engine", CONSUL, ETCD, SWARM, ROUTED, "uses", *advisory_column)
    for column in table.columns:
        column.overflow = "fold"
    shown, omitted = split_worst_first(result.hosts, lambda h: (-len(h.cannot), -len(h.advisories)))
    for host in shown:
        support_cells = [
            Text(f"no: {to_safe_line(host.cannot[name], 80)}", style="red")
            if name in host.cannot
            else Text("yes", style="green")
            for name in (CONSUL, ETCD, SWARM, ROUTED)
        ]
        advisory_cell = [Text(", ".join(host.advisories) or "-", style="yellow")] if advisory_column else []
        table.add_row(
            Text(host.host, "bold"),
            to_safe_line(host.engine, 40),
            *support_cells,
            host.uses or "-",
            *advisory_cell,
        )
    rest = render_omitted_count(len(omitted), "hosts that can do as much or more")
    return Group(table, *rest, f"auto: {result.chosen}, for {result.why}")


def render_status(result: State) -> RenderableType:
    """Render the fleet's state: one row per host, then the store, the gossip and the networks."""
    tunnel = ["tunnel"] if any(host.tunnel for host in result.hosts) else []
    table = create_plain_table(
        "host", "engine", "advertises", "registered", "sees", result.words.noun, *tunnel
    )
    shown, omitted = split_worst_first(result.hosts, lambda h: (h.registered, h.tunnel_whole, h.sees))
    for host in shown:
        table.add_row(
            Text(host.name, style="bold"),
            host.engine,
            host.advertise or "-",
            Text("yes", style="green") if host.registered else Text("NO", style="bold red"),
            f"{host.sees} of {len(result.hosts) - 1}",
            host.store,
            *([Text(host.tunnel, style="" if host.tunnel_whole else "bold red")] if host.tunnel else []),
        )
    rest = render_omitted_count(len(omitted), f"hosts, {sum(map(result.is_well, omitted))} of them well")
    parts: list[RenderableType] = [table, *rest, result.words.label + result.store]
    if len(result.islands) == 1 and all(h.sees == len(result.hosts) - 1 for h in result.hosts):
        parts.append("gossip: whole")
    elif result.words.gossip:
        islands = join_truncated([format_host_names(island) for island in result.islands], " | ")
        parts.append(Text(f"gossip: {islands or 'none'}", style="red"))
    return apply_hanging_indent(
        [
            *parts,
            *(f"network: {elide_middle(network)}" for network in result.networks or ["no overlay network"]),
        ]
    )


def render_audit_log(entries: Sequence[AuditEntry], logs: Mapping[str, AuditLog]) -> RenderableType:
    """Render one line for each entry, oldest first, and then what is missing from the logs."""
    parts: list[RenderableType] = [_render_audit_entry(entry) for entry in entries]
    if not entries:
        parts.append(Text("the audit logs of these hosts are empty"))
    for host, log in logs.items():
        if log.broken:
            shown = ", ".join(log.broken[:3]) + (", …" if log.broken[3:] else "")
            parts.append(
                Text(f"{host}: {format_count(len(log.broken), 'line')} can't be read: {shown}", "yellow")
            )
        if log.cut:
            parts.append(Text(f"{host}: there are older lines on the host", style="dim"))
    return Group(*parts)


def _render_audit_entry(entry: AuditEntry) -> Text:
    if entry.kind == BEGIN:
        user = f"{entry.who} (sudo of {entry.sudo_user})" if entry.sudo_user else entry.who
        description = (
            f"{entry.task} begins, by {user} from {entry.came_from or 'an unknown address'}, "
            f"overweave {entry.version}, plan {entry.plan or '-'}: {format_count(len(entry.steps), 'step')}"
        )
    elif entry.kind == STEP:
        seconds = "" if entry.seconds is None else f" in {entry.seconds:.1f} s"
        description = f"{entry.about}: {entry.outcome}{seconds}" + (f": {entry.error}" if entry.error else "")
    elif entry.outcome == BROKEN_OFF:
        description = f"{entry.task}: {BROKEN_OFF}: the log lacks its end; it may still run"
    else:
        description = f"{entry.task} ends: {entry.outcome}"
    style = "" if entry.kind == BEGIN or entry.outcome == OK else "red"
    prefix = f"{format_timestamp(entry.time, ' ')}  {entry.run}  "
    return Text.assemble((prefix, "dim"), (f"{entry.host:<10} ", "bold"), (description, style))
