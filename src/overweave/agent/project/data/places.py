"""Finds a project's volumes and folders on this host."""

from __future__ import annotations

import contextlib
import os
import re
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.linux.mounts import find_mount
from overweave.agent.model.data_keys import (
    PATH,
    make_anonymous_key,
    parse_key,
)
from overweave.agent.model.mount_paths import (
    is_anonymous,
    is_host_path,
    is_within,
    locate_mount,
    make_volume_name,
)
from overweave.agent.model.placement import ARRIVED, LEFT, PARTIAL
from overweave.agent.model.volumes import read_volume_definition
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, list_entries
from overweave.agent.project.files.origins import (
    UNFINISHED,
)

from .mount_points import is_mount_point

if TYPE_CHECKING:
    pass


ANONYMOUS_NAME = re.compile("[0-9a-f]{64}")
NETWORK_FILE_SYSTEMS = (
    *("nfs", "cifs", "smb", "ceph", "glusterfs", "lustre", "gpfs", "beegfs", "gfs2", "ocfs2", "afs", "pvfs2"),
    *("sshfs", "s3fs", "gcsfuse", "rclone", "juicefs", "seaweedfs", "mfs", "moosefs", "lizardfs", "goofys"),
    *("geesefs", "blobfuse", "davfs"),
)
"""How their names begin, after any `fuse.`. Other FUSE mounts, such as mergerfs, are local."""
VOLATILE_FOLDERS = ("/run", "/tmp", "/dev")  # noqa: S108
"""What is in them may go at each boot."""


class Place(NamedTuple):
    """Where some data lies. ``path`` is "" for a volume that is missing, or that has no folder of its own.

    ``obstacle`` says why it can't be copied. ``bound`` are the volumes that lead into a folder.
    """

    path: str
    volume: str = ""
    obstacle: str = ""
    is_volatile: bool = False
    bound: tuple[str, ...] = ()


def name_stand_in(volume: str) -> str:
    """Return the volume that has the data of a plain one while that name is bound to a folder."""
    return f"{volume}.overweave-aside"


def locate_data(project: HostProject, key: str, *, is_target: bool = False) -> Place:
    """Return where some data lies, or where a copy goes if it ``is_target`` of a move."""
    if (parts := parse_key(key)).kind == PATH:
        path = os.path.realpath(locate_mount(project.record, parts.path))
        is_special = os.path.exists(path) and not os.path.isdir(path) and not os.path.isfile(path)
        return Place(
            path,
            is_volatile=is_special or any(is_within(path, top) for top in VOLATILE_FOLDERS),
            bound=tuple(name for name, folder in project.bound_volumes.items() if is_within(folder, path)),
        )
    name, *others = _list_anonymous_names(project, key) if is_anonymous(key) else [parts.volume]
    volume = project.engine.get(f"/volumes/{name}")
    if parts.volume and _may_have_stand_in(volume):
        stand_in = project.engine.get(f"/volumes/{name_stand_in(name)}")
        is_apart = is_target or name in project.unbound_volumes or project.record["data"].get(key) == LEFT
        if stand_in or (volume and volume["Options"] and is_apart):
            name, volume = name_stand_in(name), stand_in
    if not volume:
        return Place("", name)
    if (volume["Options"] or {}).get("type") == "tmpfs":
        return Place("", name, is_volatile=True)
    if volume["Driver"] != "local" or volume["Options"]:
        return Place("", name, "it has a driver or a device of its own")
    return Place(volume["Mountpoint"], name, "each of several containers has its own" if others else "")


def _may_have_stand_in(volume: Any) -> bool:
    """Return whether a volume is bound, or is missing or empty as in the middle of its replacement."""
    if not volume or (definition := read_volume_definition(volume)).folder:
        return True
    with contextlib.suppress(OSError), os.scandir(volume["Mountpoint"]) as entries:
        return definition.is_plain and not any(entries)
    return definition.is_plain


def foresee_path(project: HostProject, place: Place) -> str:
    """Return the path of a place, or the one that a missing volume would get; "" if it has none."""
    if place.path or place.obstacle or place.is_volatile:
        return place.path
    return f"{project.engine.get('/info')['DockerRootDir']}/volumes/{place.volume}/_data"


def locate_unfinished(path: str) -> str:
    """Return where a copy is unpacked: beside its place, or inside one that is a disk of its own."""
    return f"{path}/{UNFINISHED}" if is_mount_point(path) else path + UNFINISHED


def _list_anonymous_names(project: HostProject, key: str) -> list[str]:
    """Return the volumes that a service's containers have for a key, or else the one that they would get."""
    parts, own = parse_key(key), make_volume_name(project.name, key)
    entries = (
        () if project.record["data"].get(key) in (PARTIAL, ARRIVED) else project.list_entries([parts.service])
    )
    mounted = {
        m.get("Name", "") for e in entries for m in e["Mounts"] or () if m["Destination"] == parts.target
    }
    names = sorted(name for name in mounted if name == own or ANONYMOUS_NAME.fullmatch(name))
    return names or [project.record["details"].get(key, {}).get("volume") or own]


def list_data_keys(project: HostProject) -> list[str]:
    """Return the keys of all data that the record or the containers know of."""
    entries = list_entries(project.engine, project.name)
    keys = {*project.record["data"], *project.record["placement"]["data"]}
    for entry in entries:
        own = [m for m in entry["Mounts"] or () if ANONYMOUS_NAME.fullmatch(m.get("Name", ""))]
        service = get_label(entry, "service")
        keys.update(
            make_anonymous_key(service, mount["Destination"])
            for mount in own
            if not _is_borrowed(project, entry, mount["Name"], entries)
        )
    return sorted(keys)


def _is_borrowed(project: HostProject, entry: Any, volume: str, entries: list[Any]) -> bool:
    """Return whether a container has a volume from another one, by `volumes_from`."""
    if not any(m.get("Name") == volume for other in entries if other != entry for m in other["Mounts"] or ()):
        return False
    container = project.engine.get(f"/containers/{entry['Id']}/json")
    return bool(container and container["HostConfig"].get("VolumesFrom"))


def is_shared(key: str, place: Place) -> bool:
    """Return whether a path of the host is on a network file system."""
    if not is_host_path(key):
        return False
    os.path.exists(f"{place.path}/.")  # This makes an automounter mount it.
    return is_network_file_system(find_mount(place.path).kind)


def is_network_file_system(kind: str) -> bool:
    return kind.lower().rpartition(".")[2].startswith(NETWORK_FILE_SYSTEMS)
