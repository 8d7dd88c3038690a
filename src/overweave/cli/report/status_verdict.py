"""The last lines of `overweave status`. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import RenderableType
from rich.text import Text

from overweave.checks.status import State
from overweave.core.grouping import group_by_key
from overweave.core.not_asked import UnreachableHosts, format_not_asked
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count

from . import not_asked
from .terminal import HangingLine
from .truncation import format_host_names, render_omitted_count, split_at_limit


def format_status_verdict(state: State, missing: UnreachableHosts) -> str:
    """Return one sentence about the health of the whole fleet."""
    absent = format_not_asked(missing.names)
    if state.down:
        return (
            f"NOT healthy: {'; '.join(filter(None, (*state.down, absent)))}. `overweave doctor` finds the "
            "cause"
        )
    if absent:
        return f"NOT healthy: {absent}"
    if not state.deployed:
        return "not deployed: `overweave deploy-overlay` makes an overlay"
    if state.led_elsewhere:
        return f"unknown: none of these hosts {state.words.runs_it}; name one"
    hosts = format_count(len(state.hosts), "host")
    unlisted_note = f"; not in the inventory: {len(state.unlisted)} more" if state.unlisted else ""
    if not state.healthy:
        return f"unknown: nothing is down on {hosts}, but not all are registered; `overweave doctor` says why"
    return f"healthy: nothing is down on {hosts}{unlisted_note}"


def render_status_footer(state: State, missing: UnreachableHosts) -> Iterator[RenderableType]:
    """Yield lines about address pools, monitors, the tunnel, unlisted and unreachable hosts, then the
    verdict."""
    for fullest, *_ in split_at_limit(
        [*group_by_key((pool.network, pool) for pool in state.addresses).values()]
    )[0]:
        yield HangingLine(Text(to_safe_line(f"addresses: {fullest}")), 2)
    if state.monitors:
        running = sum(not problem for problem in state.monitors.values())
        yield Text(f"monitors: {running} of {len(state.monitors)} run", "red" if state.monitors_down else "")
    if state.user_space:
        slow = (
            f"tunnel: in user space on {format_host_names(state.user_space)}, "
            "which is much slower than the kernel"
        )
        yield HangingLine(Text(slow), 2)
    yield from (HangingLine(Text(to_safe_line(line, 500), style="yellow"), 2) for line in state.warnings)
    shown, omitted = split_at_limit(state.unlisted)
    yield from (HangingLine(Text(to_safe_line(sentence), style="yellow"), 2) for sentence in shown)
    yield from render_omitted_count(len(omitted), "that are not in the inventory")
    yield from not_asked.render_unreachable_hosts(missing)
    style = "bold red" if state.down or missing else "bold green" if state.healthy else "bold"
    yield HangingLine(Text(to_safe_line(format_status_verdict(state, missing), 1000), style=style), 2)
