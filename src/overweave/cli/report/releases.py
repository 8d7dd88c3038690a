"""What `releases` prints."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.model.releases import History, Release
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.projects.releases.history import compare_versions

from .serialise import JsonObject
from .terminal import create_plain_table


def _list_deviating(history: History) -> list[str]:
    """Return the services that run another version than the current release has."""
    current = (release for release in history["releases"] if release["number"] == history["current"])
    return [name for release in current for name in compare_versions(release["versions"], history["running"])]


def _describe_changes(release: Release) -> str:
    by_change = group_by_key((change, name) for name, change in release["changes"].items())
    return "; ".join(f"{', '.join(names)}: {change}" for change, names in by_change.items())


def _render_project(name: str, history: History) -> Iterator[RenderableType]:
    table = create_plain_table(name, "when (UTC)", "who", "commit", "changes", overflow="fold")
    for release in reversed(history["releases"]):
        is_current = release["number"] == history["current"]
        cells = (
            f"{release['number']}{' (runs)' if is_current else ''}",
            time.strftime("%Y-%m-%d %H:%M", time.gmtime(release["time"])) if release["time"] else "",
            release["who"],
            release["commit"],
            _describe_changes(release),
        )
        table.add_row(*(Text(to_safe_line(cell, 500)) for cell in cells), style="bold" if is_current else "")
    yield table
    if deviating := _list_deviating(history):
        yield Text(to_safe_line(f"rolled back by themselves: {', '.join(deviating)}"))
    if history["unfinished"]:
        yield Text(to_safe_line(f"half updated: {', '.join(history['unfinished'])}"), style="red")


def render_releases(histories: Mapping[str, History]) -> RenderableType:
    parts = [
        part
        for name, found in histories.items()
        if found["releases"]
        for part in _render_project(name, found)
    ]
    return (
        Group(*parts) if parts else Text("no releases: each `overweave up` that changes a service makes one")
    )


def releases_to_json(histories: Mapping[str, History]) -> list[JsonObject]:
    return [
        {
            "project": name,
            "current": history["current"],
            "rolled_back": _list_deviating(history),
            "unfinished": history["unfinished"],
            "releases": [
                {key: value for key, value in release.items() if key != "versions"}
                for release in history["releases"]
            ],
        }
        for name, history in histories.items()
    ]
