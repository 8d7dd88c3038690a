"""Finds the hosts that an update has skipped, and that serve an old release: for the tasks and the monitor.
Pure."""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING

from .host_health import Ailment
from .records import RunningVersion
from .releases import Version, digest_settings

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from .placement import Placement, ProjectRecord
    from .releases import History

BEHIND = "placement.behind"
DIGEST_LENGTH = 16


def describe_running(
    project: str, record: ProjectRecord, service: str, images: Iterable[str]
) -> RunningVersion:
    """Return what a host knows of a service that runs there. ``images`` are its containers' contents."""
    own, started = record["history"]["running"].get(service), record["started"].get(service)
    return RunningVersion(
        project,
        service,
        str(record["history"]["serial"]),
        _digest_version(own) if own else "",
        digest_settings(started["settings"], started["content"])[:DIGEST_LENGTH] if started else "",
        tuple(sorted({*images} - {""})),
    )


def _digest_version(version: Version) -> str:
    text = json.dumps([version["images"], version["settings"], version["files"]], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:DIGEST_LENGTH]


def list_skipped(placement: Placement) -> list[tuple[str, str]]:
    """Return each service with each host that an update of it has skipped."""
    behind = {} if placement["is_down"] else placement["behind"]
    return [(service, host) for service, hosts in behind.items() for host in hosts]


def is_outdated(running: RunningVersion, history: History) -> bool:
    """Return whether a host runs another version than a history has. Its own history tells until a run for
    other services renews that; the settings and the image tell in any case."""
    version = history["running"].get(running.service)
    # Of two hosts that have missed different runs, only the one with the later record can judge.
    if not version or not running.serial.isdecimal() or int(running.serial) > history["serial"]:
        return False
    images = version["images"].get("")
    return (
        running.version not in ("", _digest_version(version))
        or running.settings not in ("", version["settings"][:DIGEST_LENGTH])
        or bool(images and {*running.images} - {*images})
    )


def judge_old_releases(
    project: str, placement: Placement, history: History, running: Mapping[str, Iterable[RunningVersion]]
) -> Iterator[tuple[str, Ailment]]:
    """Yield each skipped host with an error for each service of which it serves an old release. ``running``
    is by host."""
    for service, host in list_skipped(placement):
        own = (
            found for found in running.get(host, ()) if (found.project, found.service) == (project, service)
        )
        if any(is_outdated(found, history) for found in own):
            problem = f"serves an old release on {host}: an update has skipped it"
            yield host, Ailment(BEHIND, True, project, service, problem, path=host)
