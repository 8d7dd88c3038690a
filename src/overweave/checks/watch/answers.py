"""Turns the answers of `agent.monitor.watch` into samples, in the operator's time. Pure.

They are not trusted: a function raises `ValueError` for a wrong one.
"""

from __future__ import annotations

import math

from overweave.agent.model.record_json import load_json_text
from overweave.agent.monitor.state import HANGS, STALE_SECONDS, STARTING, STOPPED, MonitorState
from overweave.agent.monitor.watch import MAX_JOURNAL_LINES
from overweave.core.printable import to_safe_line
from overweave.remote.facts.installed.monitor import NAME

from .board import Event, EventLevel, Sample, SampleSource

IGNORED_SKEW_SECONDS = 2
"""If two clocks differ by less, the times of a journal are shown as they are there."""
MONITOR_STOPPED_TEXT = f"its monitor does not run: see `systemctl status {NAME}` there"
MONITOR_HANGS_TEXT = (
    f"its monitor has finished no round for {STALE_SECONDS} s: see `systemctl status {NAME}` there"
)
MONITOR_VERSION_TEXT = "its monitor is of another version: `overweave deploy-overlay --monitor` replaces it"


def compute_clock_skew(host_time: float, now: float) -> float:
    """Return how many seconds a host's clock is ahead of ours."""
    if not math.isfinite(host_time):
        raise ValueError("its clock shows no time")
    return host_time - now


def parse_monitor_sample(host: str, text: str, now: float, skew: float) -> Sample:
    """Turn the ``text`` of a monitor's state file into a sample. ``skew`` is what `compute_clock_skew`
    returns."""
    try:
        state = (
            _shift_to_local_clock(MonitorState.decode(load_json_text(text)), skew)
            if text
            else MonitorState(host, STOPPED)
        )
    except ValueError:
        return Sample(host, now, SampleSource.MONITOR, problem=MONITOR_VERSION_TEXT)
    if state.why == STOPPED:
        return Sample(host, now, SampleSource.MONITOR, problem=MONITOR_STOPPED_TEXT)
    if state.why == STARTING:
        return Sample(host, now, SampleSource.MONITOR)
    if state.why == HANGS or not abs(now - state.time) <= STALE_SECONDS:
        return Sample(host, now, SampleSource.MONITOR, problem=MONITOR_HANGS_TEXT)
    return Sample(host, now, SampleSource.MONITOR, state)


def parse_round_sample(host: str, host_time: float, state: MonitorState, now: float) -> Sample:
    """Turn the result of a round of probes that `overweave watch` requested into a `Sample`.

    The timestamps of ``state`` are converted from the host's clock, which read ``host_time``, to ours,
    which reads ``now``.
    """
    state = _shift_to_local_clock(state, compute_clock_skew(host_time, now))
    return Sample(host, now, SampleSource.WATCH, None if state.why == STARTING else state)


def parse_journal_events(
    host: str, answer: tuple[list[tuple[float, int, str]], str], now: float, skew: float
) -> tuple[Event, ...]:
    """Turn the journal lines of a host's monitor into events, oldest first. ``skew`` is how many seconds the
    host's clock is ahead of ours."""
    lines, gap_notice = answer
    skew = skew if abs(skew) > IGNORED_SKEW_SECONDS else 0
    events = [
        Event(
            max(0, min(now, when - skew)),
            host,
            EventLevel.from_syslog_priority(priority),
            to_safe_line(text),
        )
        for when, priority, text in reversed(lines[:MAX_JOURNAL_LINES])
    ]
    first_time = events[0].time if events else now
    return (
        (Event(first_time, host, EventLevel.WARNING, to_safe_line(gap_notice)), *events)
        if gap_notice
        else tuple(events)
    )


def _shift_to_local_clock(state: MonitorState, skew: float) -> MonitorState:
    """Return a monitor's state with its timestamps converted from the host's clock to ours."""
    peers = tuple((peer, when - skew, ok) for peer, when, ok in state.peers)
    return state._replace(time=state.time - skew, peers=peers)
