"""Turns the answers of `agent.watch` into samples, in the operator's time. Pure.

They are not trusted: each function raises `ValueError` or `TypeError` for a wrong one.
"""

from __future__ import annotations

import math
from typing import Any

from overweave.agent.monitor_state import HANGS, STALE_SECONDS, STARTING, STOPPED, State
from overweave.agent.records import parse
from overweave.agent.watch import MOST_LINES
from overweave.core.printable import one_line
from overweave.remote.facts.monitor import NAME

from .board import Event, Level, Sample, Source

SKEW_SECONDS = 2
"""If two clocks differ by less, the times of a journal are shown as they are there."""
NOT_RUNNING = f"its monitor does not run: see `systemctl status {NAME}` there"
HANGING = f"its monitor has finished no round for {STALE_SECONDS} s: see `systemctl status {NAME}` there"
UNREADABLE = "its monitor is of another version: `fab deploy-overlay --monitor` replaces it"


def ahead(host_time: Any, now: float) -> float:
    """How many seconds a host's clock is ahead of ours."""
    if not math.isfinite(host_time):
        raise ValueError("its clock shows no time")
    return float(host_time) - now


def of_monitor(host: str, text: str, now: float, skew: float) -> Sample:
    """``text`` is the monitor's file. ``skew`` is what `ahead` returns."""
    try:
        state = _ours(State.decode(parse(text)), skew) if text else State(host, STOPPED)
    except ValueError:
        return Sample(host, now, Source.MONITOR, problem=UNREADABLE)
    if state.why == STOPPED:
        return Sample(host, now, Source.MONITOR, problem=NOT_RUNNING)
    if state.why == STARTING:
        return Sample(host, now, Source.MONITOR)
    if state.why == HANGS or not abs(now - state.time) <= STALE_SECONDS:
        return Sample(host, now, Source.MONITOR, problem=HANGING)
    return Sample(host, now, Source.MONITOR, state)


def of_round(host: str, host_time: Any, value: Any, now: float) -> Sample:
    """After a round that `fab watch` has asked for."""
    state = _ours(State.decode(value), ahead(host_time, now))
    return Sample(host, now, Source.WATCH, None if state.why == STARTING else state)


def of_journal(host: str, answer: Any, now: float, skew: float) -> tuple[Event, ...]:
    lines, missing = answer
    skew = skew if abs(skew) > SKEW_SECONDS else 0
    events = [
        Event(max(0, min(now, float(when) - skew)), host, Level.of(priority), one_line(text))
        for when, priority, text in reversed(lines[:MOST_LINES])
    ]
    first = events[0].time if events else now
    return (Event(first, host, Level.WARNING, one_line(missing)), *events) if missing else tuple(events)


def _ours(state: State, skew: float) -> State:
    peers = tuple((peer, when - skew, ok) for peer, when, ok in state.peers)
    return state._replace(time=state.time - skew, peers=peers)
