"""Renders plans for people: what restarts or stops, and then the steps."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator, Sequence
from itertools import groupby

from rich.console import RenderableType
from rich.text import Text

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.core.grouping import group_by_key
from overweave.core.model import IDLE_PREFIXES
from overweave.core.wording import format_count, join_first_items
from overweave.network.engines.restarts import describe_deleted
from overweave.remote.steps import Plan, Step, WriteFile
from overweave.remote.steps.base import MeshStep
from overweave.remote.steps.endpoints import DetachContainer
from overweave.remote.steps.packages import list_docker_install_hosts

from . import access, cuts
from .terminal import apply_hanging_indent, summarize, wants_summaries
from .truncation import (
    MAX_CONTAINERS_LENGTH,
    format_host_names,
    join_truncated,
    render_omitted_count,
    split_at_limit,
    summarize_containers,
    summarize_hosts,
)

MAX_HOST_SECTIONS = 10
"""The maximum number of hosts whose differing steps are shown."""
IP_ADDRESS_PATTERN = re.compile(r"\d{1,3}(?:\.\d{1,3}){3}|[0-9a-f]{1,4}(?::[0-9a-f]{0,4}){2,7}")
MOVED_RUNNING = "containers that move to the new network while they run"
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


def render_plan(result: Plan, order: Sequence[str]) -> RenderableType:
    """Render a plan's summary, then each host's steps with their reasons. ``order`` is the order of the
    hosts."""
    if not result:
        return Text("nothing to do")
    return apply_hanging_indent(
        [*_render_plan_summary(result), Text(), *_render_steps_by_host(result, order)]
    )


def describe_size(plan: Plan) -> str:
    hosts = {step.host for step in plan.steps} - {""}
    return f"{format_count(len(plan.steps), 'step')} on {format_count(len(hosts), 'host')}"


def render_applied_plan(result: Plan, order: Sequence[str]) -> RenderableType:
    """Render a plan that is about to run. Its summary has its size, and all that it stops or removes."""
    if not result:
        return render_plan(result, order)
    harms = group_by_key(
        (f"{step}, because {step.why}", step.host) for step in result.steps if step.destructive
    )
    summary = [
        Text.assemble(
            (f"plan: {describe_size(result)}", "bold"),
            f" ({join_first_items([*dict.fromkeys(_list_stage_titles(result))], 5)})",
        ),
        *render_plan_effects(result, brief=True, max_stopped_length=MAX_CONTAINERS_LENGTH),
        *(Text(f"{summarize_hosts(hosts)}: {what}", style="yellow") for what, hosts in harms.items()),
    ]
    return summarize(render_plan(result, order), apply_hanging_indent(summary))


def _list_moved_running(plan: Plan) -> list[tuple[str, str]]:
    steps = (step for step in plan.steps if isinstance(step, DetachContainer) and step.runs_on)
    return [*dict.fromkeys((step.container, step.host) for step in steps)]


def _list_stage_titles(result: Plan) -> list[str]:
    """Return the titles for people. That of a wave has the names of all its services, and stages in a row
    share one."""
    titles = (STAGE_LABELS.get(stage.title, stage.title) for stage in result.stages)
    return [join_first_items(title.split(" + "), 3, " + ") for title, _ in groupby(titles)]


def _render_plan_summary(result: Plan) -> Iterator[Text]:
    yield Text(f"plan, in this order: {', '.join(_list_stage_titles(result))}", style="bold")
    yield from render_plan_effects(result)
    if VERBOSITY.get() is not Verbosity.VERBOSE and any(map(_format_file_diff, result.steps)):
        yield Text("--verbose shows what changes in files", style="dim")


def render_plan_effects(result: Plan, *, brief: bool = False, max_stopped_length: int = 0) -> Iterator[Text]:
    """Yield what a plan restarts, deletes and blocks. With a ``max_stopped_length``, the containers that have
    the same hosts stand together."""
    engines = [step.host for step in result.steps if "engine" in step.restarts]
    stopped = dict.fromkeys(
        (name, step.host)
        for step in result.steps
        for name in step.restarts
        if name != "engine" and not name.startswith(IDLE_PREFIXES)
    )
    if list_docker_install_hosts(result.steps):
        yield Text("then: preflight of the new engines, and a second plan with the overlay", style="bold")
    restarts = {
        "engines that restart": summarize_hosts(engines) if brief else format_host_names(engines),
        "running containers that restart or stop": (
            summarize_containers(stopped, max_stopped_length)
            if max_stopped_length
            else join_truncated([*map(" on ".join, stopped)])
        ),
    }
    for label, names in restarts.items():
        if names or not wants_summaries():
            yield Text(f"{label}: {names or 'none'}", style="yellow" if names else "")
    if moving := [moved for moved in _list_moved_running(result) if moved not in stopped]:
        yield Text(f"{MOVED_RUNNING}: {summarize_containers(moving)}")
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
            alike.setdefault(mask_host(section, host), []).append(host)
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
        meshes = [step for step in by_host[""] if isinstance(step, MeshStep)]
        involved = {host for step in meshes for host in step.hosts}
        is_partial = involved and len(meshes) == len(by_host[""]) and involved < {*host_order}
        yield Text(format_host_names(sorted(involved)) if is_partial else "all hosts", style="bold")
        yield from _render_steps(by_host[""])


def mask_host(text: str, host: str) -> str:
    """Return the text without a host's name, and without any address."""
    return IP_ADDRESS_PATTERN.sub("", text.replace(host, ""))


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
