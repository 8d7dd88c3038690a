"""Reads and continues a project's history of releases. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from copy import deepcopy
from typing import NamedTuple

from overweave.agent.model.releases import History, Release, Version
from overweave.core.errors import Refused
from overweave.projects.survey.facts import States, find_placement

PARTS = {"images": "image", "settings": "settings", "files": "files"}


class Author(NamedTuple):
    time: float
    who: str
    commit: str = ""


class Target(NamedTuple):
    """The versions to return to. Afterwards, the release with that ``number`` is the current one, and the
    services in ``removed`` are gone."""

    number: int
    versions: Mapping[str, Version]
    removed: Collection[str] = ()


def find_history(states: States) -> History:
    return max((state.record["history"] for state in states.values()), key=lambda found: found["serial"])


def is_whole(states: States) -> bool:
    """Return whether each placed service has started well on all its hosts."""
    placed = find_placement(states)["services"]
    starts = [
        states[host].record["started"].get(name) if host in states else None
        for name, hosts in placed.items()
        for host in hosts
    ]
    return bool(starts) and all(last and last["is_ready"] for last in starts)


def describe_change(before: Version | None, after: Version | None) -> str:
    """Return what differs between two versions of a service; "" for nothing."""
    if not (before and after):
        return "new" if after else "removed" if before else ""
    return ", ".join(word for key, word in PARTS.items() if dict(before)[key] != dict(after)[key])


def compare_versions(before: Mapping[str, Version], after: Mapping[str, Version]) -> dict[str, str]:
    changes = {name: describe_change(before.get(name), after.get(name)) for name in sorted({*before, *after})}
    return {name: change for name, change in changes.items() if change}


def add_release(history: History, running: dict[str, Version], author: Author) -> History:
    """Return the history after an `up` that has left these versions running."""
    history, changes = deepcopy(history), compare_versions(history["running"], running)
    releases = history["releases"]
    if changes:
        history["current"] = max((release["number"] for release in releases), default=0) + 1
        time, who, commit = author
        releases.append(
            Release(
                number=history["current"],
                time=time,
                who=who,
                commit=commit,
                changes=changes,
                versions=running,
            )
        )
    for release in releases:
        if release["number"] == history["current"] and not compare_versions(release["versions"], running):
            # A service may have moved, and only the new snapshot is on its present host.
            release["versions"] = running
    return history | {"running": running, "releases": releases[-history["limit"] :]}


def choose_target(project: str, history: History, services: Sequence[str], number: int) -> Target:
    """Return where a rollback of these services, or of the project, leads. A ``number`` other than 0 names
    the release. Raises `Refused`."""
    releases = {release["number"]: release for release in history["releases"]}
    if number and number not in releases:
        raise _refuse_missing(project, f"has no release {number}")
    if services:
        versions = {name: _choose_version(project, history, name, releases.get(number)) for name in services}
        return Target(history["current"], versions)
    if history["unfinished"] and not number:
        return Target(
            history["current"], history["running"], {*history["unfinished"]} - history["running"].keys()
        )
    if not (number := number or max((n for n in releases if n < history["current"]), default=0)):
        raise _refuse_missing(project, "has no earlier release")
    versions = releases[number]["versions"]
    return Target(number, versions, {*history["running"], *history["unfinished"]} - versions.keys())


def _choose_version(project: str, history: History, name: str, named: Release | None) -> Version:
    """Return a service's version in a named release, or else the one that it had before its present one."""
    running = history["running"].get(name)
    if named and name in named["versions"]:
        return named["versions"][name]
    if not named and running and name in history["unfinished"]:
        return running
    earlier = [
        r["versions"].get(name) for r in reversed(history["releases"]) if r["number"] <= history["current"]
    ]
    present = next((index for index, found in enumerate(earlier) if not describe_change(found, running)), 0)
    for version in () if named else filter(None, earlier[present:]):
        if describe_change(version, running):
            return version
    raise _refuse_missing(project, f"has no {'such' if named else 'earlier'} version of {name}")


def _refuse_missing(project: str, problem: str) -> Refused:
    return Refused(f"{project} {problem}", hint="`overweave releases` lists what is kept")
