"""`fab watch` for ``--json``. Pure."""

from __future__ import annotations

from datetime import UTC, datetime

from overweave.agent.records import FAILED
from overweave.overlay.watch.board import Event, Level, Row, View

from .serialise import Data, keys, report


def line(event: Event) -> Data:
    """A change at a host, or of the verdict."""
    if event.host:
        return report("watch-change", **_change(event))
    healthy = event.level is Level.NOTICE
    return report("watch-verdict", time=_time(event.time), healthy=healthy, summary=event.text)


def once(view: View) -> Data:
    return report(
        "watch",
        view,
        "time healthy summary",
        time=_time(view.time),
        hosts=[_host(row) for row in view.rows],
        changes=[_change(event) for event in view.events if event.host],
    )


def _change(event: Event) -> Data:
    return keys(event, "time host level text", time=_time(event.time))


def _host(row: Row) -> Data:
    state = row.state
    failed = [result for result in state.failures if result.state == FAILED] if state else []
    return keys(
        row,
        "name source why",
        healthy=not row.why,
        time=_time(state.time) if state else None,
        containers=state.containers if state else None,
        failures=[
            keys(result, "check network source_host source target_host target problem") for result in failed
        ],
    )


def _time(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)
