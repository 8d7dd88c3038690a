"""The last lines of `fab status`. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import RenderableType
from rich.text import Text

from overweave.core.grouping import grouped
from overweave.core.not_asked import NotAsked, were_not_asked
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.status import State

from . import not_asked
from .summed_up import more, named, split
from .terminal import Hanging


def verdict(state: State, missing: NotAsked) -> str:
    """One sentence about the whole fleet."""
    absent = were_not_asked(missing.names)
    if state.down:
        return f"NOT healthy: {'; '.join(filter(None, (*state.down, absent)))}. `fab doctor` finds the cause"
    if absent:
        return f"NOT healthy: {absent}"
    if not state.deployed:
        return "not deployed: `fab deploy-overlay` makes an overlay"
    if state.led_elsewhere:
        return f"unknown: none of these hosts {state.words.runs_it}; name one"
    hosts = counted(len(state.hosts), "host")
    others = f"; not in the inventory: {len(state.unlisted)} more" if state.unlisted else ""
    if not state.healthy:
        return f"unknown: nothing is down on {hosts}, but not all are registered; `fab doctor` says why"
    return f"healthy: nothing is down on {hosts}{others}"


def lines(state: State, missing: NotAsked) -> Iterator[RenderableType]:
    for fullest, *_ in split([*grouped((pool.network, pool) for pool in state.addresses).values()])[0]:
        yield Hanging(Text(one_line(f"addresses: {fullest}")), 2)
    if state.monitors:
        running = sum(not why for why in state.monitors.values())
        yield Text(f"monitors: {running} of {len(state.monitors)} run", "red" if state.monitors_down else "")
    if state.user_space:
        slow = f"tunnel: in user space on {named(state.user_space)}, which is much slower than the kernel"
        yield Hanging(Text(slow), 2)
    shown, left = split(state.unlisted)
    yield from (Hanging(Text(one_line(sentence), style="yellow"), 2) for sentence in shown)
    yield from more(len(left), "that are not in the inventory")
    yield from not_asked.lines(missing)
    style = "bold red" if state.down or missing else "bold green" if state.healthy else "bold"
    yield Hanging(Text(one_line(verdict(state, missing), 1000), style=style), 2)
