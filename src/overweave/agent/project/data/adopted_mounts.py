"""Lets services keep the paths that their containers from another folder have mounted, as in an adoption."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.data_keys import PATH, parse_key
from overweave.agent.model.mount_paths import get_relocated_paths, locate_mount
from overweave.agent.project.base.host_project import HostProject, get_login_home
from overweave.agent.project.base.state import get_label

from .places import ANONYMOUS_NAME

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence


class WantedMounts(TypedDict):
    """What the user's files mount.

    - ``folder``: where relative paths begin, unless the host has a folder for the project already.
    - ``keys``: by service and target, the key of what is to be mounted; "" for an anonymous volume.
    - ``borrowers``: the services that also have the mounts of another, by `volumes_from`.
    """

    folder: str
    keys: Mapping[str, Mapping[str, str]]
    borrowers: Sequence[str]


def adopt_mounts(
    project: HostProject, entries: Sequence[Any], wanted: WantedMounts
) -> list[tuple[str, str, str]]:
    """Note the relocated paths in the record, without saving it. Return the service, the source and the
    target of each mount whose data a new container would lose."""
    keys = (key for targets in wanted["keys"].values() for key in targets.values())
    if any(parse_key(key).path.startswith("~") for key in keys):
        get_relocated_paths(project.record).setdefault("~", get_login_home())
    conflicts = []
    for service, mount in _iter_foreign_mounts(project, entries, wanted):
        if not _adopt_mount(project, wanted["keys"][service].get(mount["Destination"], ""), mount):
            conflicts.append((service, mount.get("Name") or mount["Source"], mount["Destination"]))
    return conflicts


def _iter_foreign_mounts(
    project: HostProject, entries: Sequence[Any], wanted: WantedMounts
) -> Iterator[tuple[str, Any]]:
    """Yield the service and the mount for the containers that `up` has not started, apart from anonymous
    volumes and borrowed mounts."""
    record = project.record
    for entry in entries:
        service = get_label(entry, "service")
        is_ours = get_label(entry, "project.working_dir") == record["folder"] or service in record["started"]
        if is_ours or service not in wanted["keys"]:
            continue
        for mount in entry["Mounts"] or ():
            is_borrowed = (
                service in wanted["borrowers"] and mount["Destination"] not in wanted["keys"][service]
            )
            if not (is_borrowed or ANONYMOUS_NAME.fullmatch(mount.get("Name", ""))):
                yield service, mount


def _adopt_mount(project: HostProject, key: str, mount: Any) -> bool:
    """Keep the path that a container from another folder has mounted. Return False if it would lose data."""
    wanted = parse_key(key)
    if wanted.kind == PATH and mount.get("Name") in project.bound_volumes:
        mount = {**mount, "Type": "bind", "Source": project.bound_volumes[mount["Name"]]}
    if mount["Type"] == "volume":
        return wanted.volume == mount["Name"] or not mount["RW"]
    if mount["Type"] != "bind":
        return True
    if (
        wanted.kind == PATH
        and not wanted.path.startswith("/")
        and locate_mount(project.record, wanted.path) != mount["Source"]
        and key not in project.record["data"]
    ):
        get_relocated_paths(project.record).setdefault(wanted.path, mount["Source"])
    return not mount["RW"] or (
        wanted.kind == PATH
        and os.path.realpath(locate_mount(project.record, wanted.path)) == os.path.realpath(mount["Source"])
    )
