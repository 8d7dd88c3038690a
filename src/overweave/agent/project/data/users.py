"""Finds the containers that mount a project's volumes and folders."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_name

from .places import Place, list_data_keys, locate_data

if TYPE_CHECKING:
    from collections.abc import Container, Iterable


def list_used_keys(project: HostProject, services: Container[str], *, running: bool = False) -> list[str]:
    """Return the keys of the data that the services' containers mount, or only those that are ``running``."""
    entries = [e for e in project.list_entries(services) if e["State"] == "running" or not running]
    keys = list_data_keys(project) if any(entry["Mounts"] for entry in entries) else []
    index = MountIndex(entries)
    return [key for key in keys if index.list_users(locate_data(project, key))]


class MountIndex:
    """The mounts of some containers, by their volume and by each folder in which their source lies."""

    def __init__(self, entries: Iterable[Any]) -> None:
        self._mounts = [(entry, mount) for entry in entries for mount in entry["Mounts"] or ()]
        self._numbers: dict[str, list[int]] = {}
        for number, (_, mount) in enumerate(self._mounts):
            parts = os.path.realpath(mount["Source"] or "/").split("/")
            paths = ("/".join(parts[:length]) for length in range(2, len(parts) + 1))
            for name in filter(None, (mount.get("Name"), *paths)):
                self._numbers.setdefault(name, []).append(number)

    def list_users(self, place: Place) -> list[tuple[Any, Any]]:
        """Return each container, running or not, with its mount of the data or of a part of it."""
        names = (place.path, place.volume, *place.bound)
        return [self._mounts[n] for n in sorted({n for name in names for n in self._numbers.get(name, ())})]


def index_mounts(project: HostProject) -> MountIndex:
    """Return the present mounts of all containers of the host."""
    return MountIndex(project.engine.get("/containers/json?all=1"))


def is_container_running(entry: Any) -> bool:
    return entry["State"] in ("running", "paused")


def require_unused(project: HostProject, place: Place, *, allows_readers: bool = False) -> None:
    users = index_mounts(project).list_users(place)
    if names := {
        get_name(e) for e, m in users if is_container_running(e) and (m["RW"] or not allows_readers)
    }:
        raise Failure(f"{place.path} is in use by {', '.join(sorted(names))}")
