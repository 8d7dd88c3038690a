"""`overweave watch` for ``--json``. Pure."""

from __future__ import annotations

from datetime import UTC, datetime

from overweave.agent.model.records import FAILED
from overweave.checks.watch.board import Event, EventLevel, FleetView, WatchedHost
from overweave.cli.report.serialise import JsonObject, build_json_report, pick_attributes


def event_to_json(event: Event) -> JsonObject:
    """Return the JSON report of one event of `overweave watch`: a change on a host, or in the fleet's overall
    health."""
    if event.host:
        return build_json_report("watch-change", **_change_to_json(event))
    healthy = event.level is EventLevel.NOTICE
    return build_json_report(
        "watch-verdict", time=_timestamp_to_datetime(event.time), healthy=healthy, summary=event.text
    )


def view_to_json(view: FleetView) -> JsonObject:
    """Return the JSON report of `overweave watch --once`: overall health, each host's state, and past
    changes."""
    return build_json_report(
        "watch",
        view,
        "time healthy summary",
        time=_timestamp_to_datetime(view.time),
        hosts=[_host_to_json(row) for row in view.rows],
        changes=[_change_to_json(event) for event in view.events if event.host],
    )


def _change_to_json(event: Event) -> JsonObject:
    return pick_attributes(event, "time host level text", time=_timestamp_to_datetime(event.time))


def _host_to_json(row: WatchedHost) -> JsonObject:
    state = row.state
    failed = [result for result in state.failures if result.state == FAILED] if state else []
    return pick_attributes(
        row,
        "name source why",
        healthy=not row.why,
        time=_timestamp_to_datetime(state.time) if state else None,
        containers=state.containers if state else None,
        anchors=state.anchors if state else None,
        warnings=[
            pick_attributes(result, "check source problem") for result in (state.warnings if state else ())
        ],
        failures=[
            pick_attributes(result, "check network source_host source target_host target problem")
            for result in failed
        ],
    )


def _timestamp_to_datetime(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)
