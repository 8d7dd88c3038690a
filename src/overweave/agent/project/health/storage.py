"""Examines the data that a host's services run on, and the disks under it and under Docker."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.mounts import find_mount, list_mounts
from overweave.agent.model.data_keys import parse_key
from overweave.agent.model.host_health import HIDDEN_DATA, LOST_DATA, MISLED_VOLUME, Ailment, Disk
from overweave.agent.model.mount_paths import is_anonymous, is_host_path, is_within
from overweave.agent.project.data.contents import find_loss
from overweave.agent.project.data.places import Place, locate_data

from .old_copies import find_misled_readers, list_left_data
from .writers import find_second_writers, list_own_writers

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from overweave.agent.model.placement import ProjectRecord
    from overweave.agent.project.base.host_project import HostProject

    from .containers import Inspection

NO_DATA_FOLDERS = ("/proc", "/sys", "/var/tmp")  # noqa: S108
"""The monitor has a /var/tmp of its own."""


def count_inodes(info: os.statvfs_result) -> tuple[int, int]:
    """Return the number of a disk's inodes, and that of the free ones; zeros if it has no limit. CephFS
    reports -1 then, which some versions of Python take for unsigned."""
    return (info.f_files, info.f_favail) if 0 <= info.f_favail <= info.f_files else (0, 0)


def _find_misled_volume(
    project: HostProject, key: str, place: Place, writers: Sequence[tuple[Any, Any]]
) -> str:
    """Return a volume that the ``writers`` of some data have in its place, and that leads elsewhere."""
    # During a change, the record has both the former place and the new one.
    if is_anonymous(key) or any(other["next"] for other in project.record["placement"]["data"].values()):
        return ""
    names = (mount.get("Name", "") for _, mount in writers)
    # A container that has a volume with another name differs from its service, and is reported as such.
    suspects = (name for name in names if name and parse_key(key).volume in ("", name))
    return next((name for name in suspects if name not in (place.volume, *place.bound)), "")


class StorageExamination:
    """One look at a host's data. It collects the ``ailments``, and the ``disks`` by their device.

    ``path`` is the one that it is looking at, which is of interest if it hangs.
    """

    def __init__(self, entries: Sequence[Any], inspections: Mapping[str, Inspection]) -> None:
        self.ailments: list[Ailment] = []
        self.disks: dict[str, Disk] = {}
        self.path, self._inspections, self._mounts = "", inspections, list_mounts()
        self._entries = entries
        running = (entry for entry in entries if entry["State"] in ("running", "paused"))
        self._writers = [
            (entry, mount) for entry in running for mount in entry["Mounts"] or () if mount["RW"]
        ]

    def measure_disk(self, path: str, content: str) -> None:
        """Add the disk under a path, unless it is known already or the path is missing."""
        self.path = path
        mount = find_mount(os.path.realpath(path), self._mounts)
        if mount.device in self.disks:
            return
        try:
            info = os.statvfs(path)
        except OSError:
            return
        free = info.f_bavail * info.f_frsize
        size = (info.f_blocks - info.f_bfree) * info.f_frsize + free
        self.disks[mount.device] = Disk(path, content, size, free, *count_inodes(info), mount.is_read_only)

    def examine_project(self, project: HostProject, places: dict[str, Place]) -> None:
        """Examine the data of the servers that are placed here. ``places`` is a cache of where it lies."""
        placement, host = project.record["placement"], project.record["host"]
        vitals = (seen.vitals for seen in self._inspections.values() if seen.vitals.project == project.name)
        jobs = {*placement["jobs"], *(found.service for found in vitals if found.has_finished)}
        servers = {name for name, hosts in placement["services"].items() if host in hosts} - jobs
        for key, recorded in () if placement["is_down"] else placement["data"].items():
            if not (services := [name for name, _ in recorded["mounts"] if name in servers]):
                continue
            self.path = parse_key(key).path or key
            place = places[key] = places.get(key) or locate_data(project, key)
            if not (place.is_volatile or any(is_within(place.path, top) for top in NO_DATA_FOLDERS)):
                self._examine_place(project, key, place, services[0])

    def examine_old_copies(
        self, project: HostProject, places: dict[str, Place], records: Mapping[str, ProjectRecord]
    ) -> None:
        """Look for the readers of the data that has left this host. ``places`` is the same cache."""
        for key, hosts in list_left_data(project.record):
            self.path = parse_key(key).path or key
            place = places[key] = places.get(key) or locate_data(project, key)
            self.ailments += find_misled_readers(project.name, key, hosts, place, records, self._entries)

    def _examine_place(self, project: HostProject, key: str, place: Place, service: str) -> None:
        placement = project.record["placement"]
        own = list_own_writers(project.name, placement["data"][key], self._writers)
        loss = find_loss(project, key, place, is_running=bool(own), mounts=self._mounts)
        if not loss and place.path and any(self._sees_other_folder(*writer, place) for writer in own):
            loss = HIDDEN_DATA
        if volume := _find_misled_volume(project, key, place, own):
            problem = f"writes to the volume {volume}, which {MISLED_VOLUME} {place.path}"
            self.ailments.append(Ailment(LOST_DATA, True, project.name, service, problem, path=place.path))
        elif loss and service not in placement["separate_data"]:
            problem = f"has lost its data: {f'volume {place.volume}' if place.volume else place.path} {loss}"
            self.ailments.append(Ailment(LOST_DATA, True, project.name, service, problem, path=place.path))
        self.ailments += find_second_writers(project, key, self._writers)
        # A volume with a device of its own is mounted only while it is in use.
        path = place.path or next((mount["Source"] for _, mount in own), "")
        # A single file of the host is a setting, as /etc/localtime is.
        if os.path.isdir(path) or not is_host_path(key):
            self.measure_disk(path, f"the data of {project.name}/{service}")

    def _sees_other_folder(self, entry: Any, mount: Any, place: Place) -> bool:
        """Return whether a container has started before its disk was mounted, or its folder was replaced."""
        try:
            inner = find_mount(mount["Destination"], list_mounts(self._inspections[entry["Id"]].pid))
        except (OSError, KeyError):
            return False
        source = place.path if mount.get("Name") == place.volume else os.path.realpath(mount["Source"])
        # An editor replaces a single file, and a sandboxing runtime has mounts of its own.
        if inner.point != mount["Destination"] or not os.path.isdir(source):
            return False
        return inner.is_deleted or inner.device != find_mount(source, self._mounts).device
