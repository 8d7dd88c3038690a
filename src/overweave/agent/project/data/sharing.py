"""Finds the services of this host's projects that mount the same data, whether they run or not."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.data_keys import SYSTEM_PATH
from overweave.agent.model.host_health import name_service
from overweave.agent.model.mount_paths import is_host_path, is_within
from overweave.agent.model.placement import OWN
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, list_entries, read_records

from .places import Place, is_shared, locate_data

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


class Use(NamedTuple):
    """A service mounts a place."""

    project: str
    service: str
    place: Place
    can_write: bool


class Sharer(NamedTuple):
    """A service, as PROJECT/SERVICE, that sees some data. It ``is_around`` if it mounts a folder above it."""

    name: str
    can_write: bool
    is_around: bool

    @property
    def only_watches(self) -> bool:
        """Whether it reads a whole tree of the host, as one that ships all logs does."""
        return self.is_around and not self.can_write


def _open_projects(asking: HostProject) -> list[HostProject]:
    return [HostProject(name, asking.engine) for name in read_records()[0]]


def list_uses(asking: HostProject) -> list[Use]:
    """Return what the containers of all projects mount, and what the records say of those that are gone."""
    return [use for project in _open_projects(asking) for use in _list_project_uses(project)]


def _list_project_uses(project: HostProject) -> Iterator[Use]:
    for entry in list_entries(project.engine, project.name):
        for mount in (mount for mount in entry["Mounts"] or () if mount["Source"]):
            if mount.get("Name") or not SYSTEM_PATH.match(mount["Source"]):
                place = Place(os.path.realpath(mount["Source"]), mount.get("Name", ""))
                yield Use(project.name, get_label(entry, "service"), place, mount["RW"])
    if project.compose_folder == "/":
        return  # It has no files here, as after `down --volumes`.
    placement = project.record["placement"]
    local = {name for name, hosts in placement["services"].items() if project.record["host"] in hosts}
    for name in local:
        for key, _ in placement["views"].get(name, {}).values():
            if key and not SYSTEM_PATH.match(key.partition(":")[2]):
                yield Use(project.name, name, locate_data(project, key), False)
    for key, recorded in placement["data"].items():
        writers = local.intersection(name for name, _ in recorded["mounts"])
        yield from (Use(project.name, name, locate_data(project, key), True) for name in writers)


def find_sharers(key: str, place: Place, uses: Iterable[Use]) -> list[Sharer]:
    """Return the services that see the data at a place, or a part of it."""
    found: dict[str, Sharer] = {}
    for use in uses:
        path = use.place.path
        is_inside = "" != use.place.volume == place.volume or bool(place.path and is_within(path, place.path))
        # A monitor that mounts /srv has no claim to each project's folder.
        if is_inside or (path and is_host_path(key) and is_within(place.path, path)):
            name = name_service(use.project, use.service)
            earlier = found.get(name, Sharer(name, can_write=False, is_around=True))
            found[name] = Sharer(
                name, earlier.can_write or use.can_write, earlier.is_around and not is_inside
            )
    return sorted(found.values())


def list_sharing_groups(asking: HostProject) -> list[list[str]]:
    """Return the services of each place that several projects mount and some service writes to."""
    uses, projects, groups = list_uses(asking), _open_projects(asking), []
    placed = ((project.name, project.record["placement"]["services"]) for project in projects)
    replicated = {name_service(name, n) for name, services in placed for n in services if services[n][1:]}
    for project in projects:
        for key in (key for key, mark in project.record["data"].items() if mark == OWN):
            place = locate_data(project, key)
            sharers = [] if is_shared(key, place) or place.is_volatile else find_sharers(key, place, uses)
            # One that ships each host's logs would tie all projects together.
            sharers = [
                sharer for sharer in sharers if not (sharer.only_watches and sharer.name in replicated)
            ]
            if len({sharer.name.partition("/")[0] for sharer in sharers}) > 1 and any(
                sharer.can_write for sharer in sharers
            ):
                groups.append([sharer.name for sharer in sharers])
    return groups
