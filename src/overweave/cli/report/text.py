"""Reports for people, readable at 80 columns and without colour."""

from __future__ import annotations

import difflib
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.backends.choice import Abilities
from overweave.cli.options import LOUDNESS, Loudness
from overweave.core.findings import Finding, Preflight, Severity
from overweave.core.grouping import grouped
from overweave.core.model import CONSUL, ETCD, ROUTED, SWARM
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.doctor.fault import Checkup
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.restarts import describe_deleted
from overweave.overlay.status import State
from overweave.remote.audit import BEGIN, BROKEN_OFF, OK, STEP, stamp
from overweave.remote.facts.audit_log import AuditLog, Entry
from overweave.remote.steps import Plan, RestartEngine, Step, WriteFile
from overweave.remote.steps.packages import hosts_getting_docker

from . import access, cuts
from .summed_up import folded, in_json, listed, more, named, shortened, split, worst_first
from .terminal import Hanging, hung, plain_table
from .terminal import console as console
from .terminal import width as width

MOST_SECTIONS = 10
"""The most hosts whose different steps are shown."""
MOST_EFFECTS = 5
ADDRESS = re.compile(r"\d{1,3}(?:\.\d{1,3}){3}|[0-9a-f]{1,4}(?::[0-9a-f]{0,4}){2,7}")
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
    """The summary, then the steps of each host with their reasons."""
    if not result:
        return Text("nothing to do")
    return hung([*_summary(result), Text(), *_steps_by_host(result, order)])


def proof(result: Matrix) -> RenderableType:
    """The matrix, as wide as the terminal."""
    # Imported late: a run with nothing to do shows no proof.
    from .matrix import matrix

    return matrix(result, width())


def interruptions(plan: Plan, *others: str) -> str:
    """Says what the plan's restarts of engines stop, ``others``, and what its policy cuts; "" for nothing."""
    stopped = []
    for step in plan.steps:
        if isinstance(step, RestartEngine):
            stopped.append(f"the engine of {step.host}")
            stopped += [f"{name} on {step.host}" for name in step.stops if name not in step.deletes]
    names = ", ".join([*stopped, *others])
    stops = [f"These stop for a moment: {names}.", *describe_deleted(plan)] if names else []
    return " ".join([*stops, cuts.question(plan)]).strip()


def _summary(result: Plan) -> Iterator[Text]:
    engines = [step.host for step in result.steps if "engine" in step.restarts]
    stopped = [
        f"{name} on {step.host}" for step in result.steps for name in step.restarts if name != "engine"
    ]
    titles = (STAGE_LABELS.get(stage.title, stage.title) for stage in result.stages)
    yield Text(f"plan, in this order: {', '.join(titles)}", style="bold")
    if hosts_getting_docker(result.steps):
        yield Text("then: preflight of the new engines, and a second plan with the overlay", style="bold")
    restarts = {
        "engines that restart": named(engines),
        "running containers that restart or stop": listed(stopped),
    }
    for what, names in restarts.items():
        yield Text(f"{what}: {names or 'none'}", style="yellow" if names else "")
    yield from (Text(sentence, style="bold") for sentence in describe_deleted(result))
    yield from access.list_changes(result)
    yield from cuts.lines(result)
    if LOUDNESS.get() is not Loudness.VERBOSE and any(map(_difference, result.steps)):
        yield Text("--verbose shows what changes in files", style="dim")


def _steps_by_host(result: Plan, order: Sequence[str]) -> Iterator[Text]:
    """Hosts whose steps differ only in names and addresses are shown once."""
    by_host = grouped((step.host, step) for step in result.steps)
    alike: dict[str, list[str]] = {}
    for host in order:
        if section := "\n".join(f"{step}{step.why}{_difference(step)}" for step in by_host.get(host, ())):
            alike.setdefault(ADDRESS.sub("", section.replace(host, "")), []).append(host)
    groups = list(alike.values())
    if split(groups, MOST_SECTIONS)[1]:
        groups.sort(key=lambda hosts: _harm(by_host[hosts[0]]), reverse=True)
    shown, left = split(groups, MOST_SECTIONS)
    for host, *others in shown:
        yield Text(host, style="bold")
        yield from _step_lines(by_host[host])
        if others:
            same = "\n  the same, with their own names and addresses"
            yield Text.assemble((named(others), "bold"), same)
    hidden = [host for hosts in left for host in hosts]
    steps = [step for host in hidden for step in by_host[host]]
    removing = sum(step.destructive for step in steps)
    yield from more(len(steps), f"steps, {removing} of them destructive, on {named(hidden)}")
    if "" in by_host:
        yield Text("all hosts", style="bold")
        yield from _step_lines(by_host[""])


def _harm(steps: Sequence[Step]) -> tuple[int, int, int]:
    return sum(step.destructive for step in steps), sum(len(step.restarts) for step in steps), len(steps)


def _step_lines(steps: Sequence[Step]) -> Iterator[Text]:
    for step in steps:
        yield Text(f"  {step}", style="yellow" if step.restarts or step.destructive else "")
        yield Text(f"      because {step.why}", style="dim")
        if LOUDNESS.get() is Loudness.VERBOSE and (difference := _difference(step)):
            yield Text(difference, style="dim")


def _difference(step: Step) -> str:
    """What changes in a file."""
    if not isinstance(step, WriteFile):
        return ""
    lines = difflib.unified_diff(
        step.previous.splitlines(), step.content.splitlines(), "as it is", "as it will be", lineterm="", n=1
    )
    return "\n".join(f"      {line}" for line in lines)


STYLES = {Severity.ERROR: "bold red", Severity.WARNING: "yellow", Severity.NOTE: "dim"}


def preflight(result: Preflight) -> RenderableType:
    """The number of findings of each severity, and then each with its reason and its remedy."""
    verdict = ("preflight passed", "bold green") if result.passed else ("preflight FAILED", "bold red")
    headline = Text.assemble(verdict, f" on {_totals(result.hosts, result.findings, result.seconds)}")
    return Group(headline, *findings(result.findings))


def findings(all_findings: Iterable[Finding]) -> list[RenderableType]:
    """Each finding with its reason and its remedy. One that several hosts share is shown once."""
    shown, left = split(same_findings(all_findings))
    kinds = Counter(f"{finding.check} ({finding.severity})" for group in left for finding in group)
    rest = [
        *in_json(kinds.total()),
        Hanging(Text("  " + ", ".join(f"{count} of {kind}" for kind, count in kinds.items())), 2),
    ]
    return [*_each_with_remedy(shown), *(rest if left else ())]


def _each_with_remedy(groups: Iterable[Sequence[Finding]]) -> Iterator[RenderableType]:
    for finding, *others in groups:
        severity = f"{finding.severity.upper():<8}", STYLES[finding.severity]
        where = f"{where_of([finding, *others])}: ", "bold"
        yield Hanging(Text.assemble(severity, where, shortened(finding.seen)), 12)
        for label, line in (("why:", finding.matters), ("fix:", finding.fix)):
            if line:
                yield Hanging(Text(f"        {label} {line}", style="dim"), 13)
        yield from _effects([effect for one in (finding, *others) for effect in one.effects])


def _effects(effects: Sequence[Finding]) -> Iterator[RenderableType]:
    groups = same_findings(effects)
    lines = [f"{where_of(group)}: {shortened(group[0].seen)}" for group in groups[:MOST_EFFECTS]]
    if left := sum(map(len, groups[MOST_EFFECTS:])):
        lines.append(f"… and {left} more; all are in --json")
    for number, line in enumerate(lines):
        yield Hanging(Text(f"        {'    ' if number else 'so: '} {line}", style="dim"), 15)


def where_of(group: Sequence[Finding]) -> str:
    return folded([finding.host for finding in group]) if group[1:] else group[0].where or "all hosts"


def same_findings(findings: Iterable[Finding]) -> list[list[Finding]]:
    """Groups findings that differ only in their host. The groups have the order of their first findings."""
    return list(grouped((it if it.peer else replace(it, host=""), it) for it in findings).values())


def checkup(result: Checkup) -> RenderableType:
    """Whether something is wrong, and then each finding with its reason and its remedy."""
    found = [fault.finding for fault in result.faults]
    headline = Text.assemble(health(result.healthy), f": {_totals(result.hosts, found, result.seconds)}")
    unproven = Text("No packets were sent. Run `fab check` to test from each container.", style="dim")
    return Group(headline, *findings(found), *([unproven] if result.healthy else []))


def health(healthy: bool) -> Text:
    return Text("healthy", "bold green") if healthy else Text("NOT healthy", "bold red")


def _totals(hosts: Sequence[str], findings: Sequence[Finding], seconds: float) -> str:
    counts = Counter(finding.severity for finding in findings)
    found = ", ".join(counted(counts[severity], severity) for severity in Severity if counts[severity])
    return f"{counted(len(hosts), 'host')} in {seconds:.1f} s: {found or 'nothing found'}"


def backends(result: Abilities) -> RenderableType:
    """One row per host, one column per backend, and what a deployment would choose."""
    advised = ["advisories"] if any(host.advisories for host in result.hosts) else []
    table = plain_table("host", "engine", CONSUL, ETCD, SWARM, ROUTED, "uses", *advised)
    for column in table.columns:
        column.overflow = "fold"
    shown, left = worst_first(result.hosts, lambda h: (-len(h.cannot), -len(h.advisories)))
    for host in shown:
        can = [
            Text(f"no: {one_line(host.cannot[name], 80)}", style="red")
            if name in host.cannot
            else Text("yes", style="green")
            for name in (CONSUL, ETCD, SWARM, ROUTED)
        ]
        known = [Text(", ".join(host.advisories) or "-", style="yellow")] if advised else []
        table.add_row(Text(host.host, "bold"), one_line(host.engine, 40), *can, host.uses or "-", *known)
    rest = more(len(left), "hosts that can do as much or more")
    return Group(table, *rest, f"auto: {result.chosen}, for {result.why}")


def state(result: State) -> RenderableType:
    """One row per host, then the store, the gossip and the networks."""
    tunnel = ["tunnel"] if any(host.tunnel for host in result.hosts) else []
    table = plain_table("host", "engine", "advertises", "registered", "sees", result.words.noun, *tunnel)
    shown, left = worst_first(result.hosts, lambda h: (h.registered, h.tunnel_whole, h.sees))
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
    rest = more(len(left), f"hosts, {sum(map(result.is_well, left))} of them well")
    parts: list[RenderableType] = [table, *rest, result.words.label + result.store]
    if len(result.islands) == 1 and all(h.sees == len(result.hosts) - 1 for h in result.hosts):
        parts.append("gossip: whole")
    elif result.words.gossip:
        islands = listed([named(island) for island in result.islands], " | ")
        parts.append(Text(f"gossip: {islands or 'none'}", style="red"))
    return hung([*parts, *(f"network: {shortened(it)}" for it in result.networks or ["no overlay network"])])


def audit(entries: Sequence[Entry], logs: Mapping[str, AuditLog]) -> RenderableType:
    """One line for each entry, oldest first; then what is missing of the logs."""
    parts: list[RenderableType] = [_audit_line(entry) for entry in entries]
    if not entries:
        parts.append(Text("the audit logs of these hosts are empty"))
    for host, log in logs.items():
        if log.broken:
            shown = ", ".join(log.broken[:3]) + (", …" if log.broken[3:] else "")
            parts.append(Text(f"{host}: {counted(len(log.broken), 'line')} can't be read: {shown}", "yellow"))
        if log.cut:
            parts.append(Text(f"{host}: there are older lines on the host", style="dim"))
    return Group(*parts)


def _audit_line(entry: Entry) -> Text:
    if entry.kind == BEGIN:
        who = f"{entry.who} (sudo of {entry.sudo_user})" if entry.sudo_user else entry.who
        what = (
            f"{entry.task} begins, by {who} from {entry.came_from or 'an unknown address'}, "
            f"overweave {entry.version}, plan {entry.plan or '-'}: {counted(len(entry.steps), 'step')}"
        )
    elif entry.kind == STEP:
        seconds = "" if entry.seconds is None else f" in {entry.seconds:.1f} s"
        what = f"{entry.about}: {entry.outcome}{seconds}" + (f": {entry.error}" if entry.error else "")
    elif entry.outcome == BROKEN_OFF:
        what = f"{entry.task}: {BROKEN_OFF}: the log lacks its end; it may still run"
    else:
        what = f"{entry.task} ends: {entry.outcome}"
    style = "" if entry.kind == BEGIN or entry.outcome == OK else "red"
    when = f"{stamp(entry.time, ' ')}  {entry.run}  "
    return Text.assemble((when, "dim"), (f"{entry.host:<10} ", "bold"), (what, style))
