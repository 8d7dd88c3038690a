"""Compares the disk under some data with the one that should be there."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from overweave.agent.linux.mount_settings import list_mount_settings
from overweave.agent.linux.mounts import Mount, find_mount
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import CopyDetails, ProjectRecord
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject

if TYPE_CHECKING:
    from collections.abc import Sequence


def is_unmounted(disk: str, path: str, mounts: Sequence[Mount] = ()) -> bool:
    """Return whether a path lies in the bare folder of a mount point."""
    return is_within(path, disk) and not is_within(find_mount(path, mounts).point, disk)


def find_missing_disk(record: ProjectRecord, path: str) -> tuple[str, str]:
    """Return the mount point of a disk that should be under a path and is not, and the file that sets it up,
    if any. Both are "" if no disk is missing."""
    listed = [(os.path.realpath(setting.point), setting.file) for setting in list_mount_settings()]
    recorded = [(details.get("mount_point", "/"), "") for details in record["details"].values()]
    return next((disk for disk in (*listed, *recorded) if is_unmounted(disk[0], path)), ("", ""))


def find_covering_disk(details: CopyDetails, path: str, mounts: Sequence[Mount] = ()) -> str:
    """Return the mount point of a disk that has come over a path since its ``details`` were noted; "" for
    none."""
    mount, former = find_mount(path, mounts), details.get("mount_point")
    if not former or len(mount.point) <= len(former) or not is_within(path, former.rstrip("/")):
        return ""
    # Docker and systemd's sandboxes mount a folder onto itself.
    return "" if mount.locate(path) == find_mount(former, mounts).locate(path) else mount.point


def forget_disk(project: HostProject, point: str) -> None:
    """Stop waiting for a disk that is not mounted. Data that was in use on it stays lost."""
    if find_mount(point).point == point:
        raise Failure(f"a disk is mounted at {point}", "", "only one that is missing can be given up")
    for details in project.record["details"].values():
        if details.get("mount_point") == point:
            del details["mount_point"]
            details["has_lost_disk"] = True
    project.save_record()
