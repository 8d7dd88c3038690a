"""Reads and continues a project's history of releases. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from copy import deepcopy
from shlex import quote
from typing import NamedTuple

from overweave.agent.model.releases import (
    ROLLBACK,
    UP,
    Attempt,
    History,
    Origin,
    Release,
    Version,
    compare_image_names,
    compare_versions,
    describe_change,
    list_lineage,
)
from overweave.core.errors import Refused
from overweave.projects.survey.facts import States, find_placement


class Author(NamedTuple):
    time: float
    who: str
    commit: str = ""


class Target(NamedTuple):
    """The versions to return to. Afterwards, the release with that ``number`` is the current one, and the
    services in ``removed`` are gone. With ``replaces_missing``, containers that were removed by hand come
    back."""

    number: int
    versions: Mapping[str, Version]
    removed: Collection[str] = ()
    replaces_missing: bool = False


def find_history(states: States) -> History:
    return choose_newest([state.record["history"] for state in states.values()])


def choose_newest(histories: Collection[History]) -> History:
    """Return the history that counts. The halves of a split fleet may have reached the same serial."""
    return max(histories, key=lambda found: (found["serial"], found["written"]))


def get_attempt(history: History, service: str) -> Attempt:
    """Return the change that has left a service unfinished. Format 1 did not record which it was."""
    return history["attempts"].get(service) or Attempt(
        kind=UP, host="", release=0, services=[], answers=[], former=[]
    )


def is_whole(states: States) -> bool:
    """Return whether each placed service has started well on all its hosts."""
    placed = find_placement(states)["services"]
    starts = [
        states[host].record["started"].get(name) if host in states else None
        for name, hosts in placed.items()
        for host in hosts
    ]
    return bool(starts) and all(last and last["is_ready"] for last in starts)


def list_equal_snapshots(history: History, service: str, version: Version) -> list[int]:
    """Return a version's snapshot, and then the others in which the service is the same, the newest first."""
    same = (
        versions[service]["snapshot"]
        for versions in (history["running"], *(release["versions"] for release in history["releases"]))
        if not describe_change(versions.get(service), version)
    )
    return list(dict.fromkeys((version["snapshot"], *sorted(same, reverse=True))))


def add_release(
    history: History, running: dict[str, Version], author: Author, origin: Origin | None = None
) -> History:
    """Return the history after an `up` that has left these versions running."""
    history = deepcopy(history)
    if compare_versions(history["running"], running):
        _name_running_versions(history, author)
        _append_release(history, history["running"], running, author)
    for release in list_lineage(history)[:1]:
        if not compare_versions(release["versions"], running):
            # A service may have moved, and only the new snapshot is on its present host.
            release["versions"] = running
        if origin:
            release["origin"] = origin
    return history | {"running": running, "releases": _prune_releases(history), "has_returned": False}


def add_adopted_versions(history: History, versions: dict[str, Version], author: Author) -> History:
    """Return the history with the versions that plain Compose has started. Services that an earlier run has
    left out have run beside all its releases."""
    if not history["running"] or versions.keys() & history["running"].keys():
        return add_release(history, history["running"] | versions, author)
    history = deepcopy(history)
    for release in history["releases"]:
        release["versions"] = versions | release["versions"]
    return history | {"running": history["running"] | versions}


def _append_release(
    history: History, former: Mapping[str, Version], versions: dict[str, Version], author: Author
) -> None:
    number = max((release["number"] for release in history["releases"]), default=0) + 1
    history["releases"].append(
        Release(
            number=number,
            time=author.time,
            who=author.who,
            commit=author.commit,
            changes=compare_versions(former, versions),
            images=compare_image_names(former, versions),
            versions=versions,
            before=history["current"],
            is_rolled_back=False,
        )
    )
    history["current"] = number


def _name_running_versions(history: History, author: Author) -> None:
    """Make what runs the current release, if single services have left that. Otherwise, a rollback would
    bring back the versions that they were rid of."""
    lineage, running = list_lineage(history), history["running"]
    if not lineage or not compare_versions(lineage[0]["versions"], running):
        return
    if same := [release for release in lineage if not compare_versions(release["versions"], running)]:
        _make_current(history, same[0]["number"])
        return
    lineage[0]["is_rolled_back"] = True
    history["current"] = lineage[0]["before"]
    _append_release(history, lineage[0]["versions"], running, author._replace(commit=""))


def _prune_releases(history: History) -> list[Release]:
    """Return the releases that stay. Those that a rollback leads to come first, and then the newest."""
    ranked = [release["number"] for release in (*list_lineage(history), *reversed(history["releases"]))]
    kept = list(dict.fromkeys(ranked))[: history["limit"]]
    return [release for release in history["releases"] if release["number"] in kept]


def _make_current(history: History, number: int) -> None:
    """Let a kept release be the current one. The releases that this goes back over are rolled back."""
    lineage = list_lineage(history)
    numbers = [release["number"] for release in lineage]
    for release in lineage[: numbers.index(number)] if number in numbers else ():
        release["is_rolled_back"] = True
    for release in (release for release in history["releases"] if release["number"] == number):
        release["is_rolled_back"] = False
        if number not in numbers:
            release["before"] = history["current"]
    history["current"] = number


def record_return(history: History, target: Target, running: dict[str, Version]) -> History:
    """Return the history after a return to ``target`` that has left these versions running."""
    history = deepcopy(history)
    _make_current(history, target.number)
    for release in list_lineage(history)[:1]:
        for name in release["versions"].keys() & target.versions.keys() & running.keys():
            if not describe_change(release["versions"][name], target.versions[name]):
                # The service may have moved, and only its new snapshot is on its present host.
                release["versions"][name] = running[name]
    return history | {"running": running, "has_returned": True}


def choose_target(project: str, history: History, services: Sequence[str], number: int) -> Target:
    """Return where a rollback of these services, or of the project, leads. A ``number`` other than 0 names
    the release. Raises `Refused`."""
    releases = {release["number"]: release for release in history["releases"]}
    if number and number not in releases:
        raise _refuse_missing(project, f"has no release {number}")
    running, unfinished = history["running"], history["unfinished"]
    if services:
        versions = {name: _choose_version(project, history, name, releases.get(number)) for name in services}
        return Target(history["current"], running | versions)
    if number == history["current"] and _is_leaving_release(history):
        # That takes the rollback back, also to the services that had left this release before.
        number = 0
    else:
        number = number or _find_interrupted_rollback(history)
    if unfinished and running and not number:
        return Target(history["current"], running, {*unfinished} - running.keys())
    if not number and not list_lineage(history)[1:]:
        raise _refuse_missing(project, "has no earlier release")
    release = releases[number] if number else list_lineage(history)[1]
    return Target(
        release["number"], release["versions"], {*running, *unfinished} - release["versions"].keys()
    )


def choose_images(project: str, history: History, services: Sequence[str], number: int) -> Target:
    """Return the running versions with earlier images, for some services or for all. A ``number`` other than
    0 names their release. Raises `Refused`."""
    running = history["running"]
    if half := [n for n in history["unfinished"] if get_attempt(history, n)["kind"] != ROLLBACK]:
        raise Refused(
            f"a change of {', '.join(half)} is half done, and the hosts have not kept its settings",
            hint="check out the former code, and run `overweave up` with the present variables",
        )

    releases = [r for r in history["releases"] if r["number"] == number] if number else list_lineage(history)
    others: list[dict[str, Version]] = [{} for _ in releases]
    for name in running.keys() & (services or running):
        present = running[name]["images"].get("")
        images = [r["versions"][name]["images"].get("") if name in r["versions"] else None for r in releases]
        # An earlier rollback may have left the current release, and what it has taken back stays away.
        for index in range(images.index(present) if present in images else 0, len(images)):
            if (image := images[index]) and image != present:
                others[index][name] = releases[index]["versions"][name]
    if not (found := next(filter(None, others), None)):
        whose = f" of {', '.join(services)}" if services else ""
        raise _refuse_missing(
            project, f"has no {'release with another' if number else 'earlier'} image{whose}"
        )
    versions = {
        name: running[name]
        | {"images": running[name]["images"] | {"": old["images"][""]}, "image": old.get("image", "")}
        for name, old in found.items()
    }
    return Target(history["current"], running | versions)


def _is_leaving_release(history: History) -> bool:
    """Return whether an unfinished rollback leads away from the current release."""
    attempts = (get_attempt(history, name) for name in history["unfinished"])
    return any(found["services"] or found["release"] not in (0, history["current"]) for found in attempts)


def _find_interrupted_rollback(history: History) -> int:
    """Return the release to which an unfinished rollback leads, so that the same command goes on; 0 for
    none."""
    attempts = (get_attempt(history, name) for name in history["unfinished"])
    numbers = {attempt["release"] for attempt in attempts if not attempt["services"]}
    return max(numbers.intersection(release["number"] for release in history["releases"]), default=0)


def _choose_version(project: str, history: History, name: str, named: Release | None) -> Version:
    """Return a service's version in a named release, or else the one that it had before its present one."""
    running, attempt = history["running"].get(name), get_attempt(history, name)
    if not named and name in attempt["services"]:
        # The same command goes on where it was cut off.
        named = next((r for r in history["releases"] if r["number"] == attempt["release"]), None)
    elif not named and running and name in history["unfinished"]:
        return running
    if named and name in named["versions"]:
        return named["versions"][name]
    earlier = [release["versions"].get(name) for release in list_lineage(history)]
    same = [index for index, found in enumerate(earlier) if not describe_change(found, running)]
    # After `choose_images`, no release has the version that runs.
    same += (
        i for i, found in enumerate(earlier) if found and running and found["images"] == running["images"]
    )
    present = next(iter(same), 0)
    for version in () if named else filter(None, earlier[present:]):
        if describe_change(version, running):
            return version
    raise _refuse_missing(project, f"has no {'such' if named else 'earlier'} version of {name}")


def _refuse_missing(project: str, problem: str) -> Refused:
    return Refused(
        f"{project} {problem}", hint=f"`overweave releases -p {quote(project)}` lists what is kept"
    )
