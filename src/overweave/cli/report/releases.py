"""What `releases` prints."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.agent.model.releases import History, Release, compare_versions, list_lineage
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line

from .serialise import JsonObject
from .terminal import create_plain_table

Unusable = Mapping[str, Mapping[int, str]]
"""Why releases can't be used, by project and number."""


def _list_deviating(history: History) -> list[str]:
    """Return the services that run another version than the current release has."""
    current = (release for release in history["releases"] if release["number"] == history["current"])
    return [name for release in current for name in compare_versions(release["versions"], history["running"])]


def _describe_changes(release: Release) -> str:
    def name_images(service: str, change: str) -> str:
        # The name is one of its settings.
        others = [part for part in change.split(", ") if part not in ("image", "settings")]
        names = release.get("images", {}).get(service)
        return ", ".join((" -> ".join(names), *others)) if names else change

    by_change = group_by_key((name_images(name, change), name) for name, change in release["changes"].items())
    return "; ".join(f"{', '.join(names)}: {change}" for change, names in by_change.items())


def _describe_state(history: History, release: Release, unusable: Mapping[int, str]) -> str:
    """Return what follows a release's number."""
    holds = {
        "runs": release["number"] == history["current"],
        "rolled back": release["is_rolled_back"],
        "unusable": release["number"] in unusable,
    }
    words = ", ".join(word for word, is_true in holds.items() if is_true)
    return words and f" ({words})"


def _render_project(name: str, history: History, unusable: Mapping[int, str]) -> Iterator[RenderableType]:
    table = create_plain_table(name, "when (UTC)", "who", "commit", "changes", overflow="fold")
    for release in reversed(history["releases"]):
        is_current = release["number"] == history["current"]
        cells = (
            f"{release['number']}{_describe_state(history, release, unusable)}",
            time.strftime("%Y-%m-%d %H:%M", time.gmtime(release["time"])) if release["time"] else "",
            release["who"],
            release["commit"],
            _describe_changes(release),
        )
        table.add_row(*(Text(to_safe_line(cell, 500)) for cell in cells), style="bold" if is_current else "")
    yield table
    for number, problem in sorted(unusable.items(), reverse=True):
        yield Text(to_safe_line(f"release {number} can't be used: {problem}", 500), style="yellow")
    for before in list_lineage(history)[1:2] if not history["unfinished"] else ():
        yield Text(f"a rollback leads to release {before['number']}", style="dim")
    if deviating := _list_deviating(history):
        yield Text(to_safe_line(f"rolled back by themselves: {', '.join(deviating)}"))
    if history["unfinished"]:
        yield Text(to_safe_line(f"half updated: {', '.join(history['unfinished'])}"), style="red")


def render_releases(histories: Mapping[str, History], unusable: Unusable) -> RenderableType:
    parts = [
        part
        for name, found in histories.items()
        if found["releases"]
        for part in _render_project(name, found, unusable[name])
    ]
    return Group(*parts) if parts else Text("no releases: each `up` that changes a service makes one")


def releases_to_json(histories: Mapping[str, History], unusable: Unusable) -> list[JsonObject]:
    return [
        {
            "project": name,
            "current": history["current"],
            "rolled_back": _list_deviating(history),
            "unfinished": history["unfinished"],
            "releases": [
                {key: value for key, value in release.items() if key != "versions"}
                | {"unusable": unusable[name].get(release["number"])}
                for release in history["releases"]
            ],
        }
        for name, history in histories.items()
    ]
