"""Says how much room a host has for arriving data, and makes its old copy the base of the new one."""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.linux.mount_settings import list_mount_settings
from overweave.agent.linux.mounts import Mount, find_mount, list_mounts
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import LEFT, UNTOUCHED, RecordFields
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.files.origins import has_files

from .mount_points import empty_disk, is_mount_point, is_real_folder
from .places import foresee_path, locate_data, locate_unfinished
from .placing import (
    create_place,
    measure_room,
    measure_size,
    open_unfinished,
    require_gnu_tar,
    set_unfinished_aside,
    split_path,
)
from .seals import check_seal
from .users import require_unused

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

GENERATION = "generation"
"""A link beside an unfinished copy, with the `DataGeneration` of its source. Without it, that is 0."""


class RoomSurvey(TypedDict):
    """The disk under a place, and what the place takes of it. Sizes are in bytes.

    - ``disk``, ``device``: its mount point, and what tells it from the others.
    - ``spare``: the part of ``free`` that a copy must leave.
    - ``present``, ``unfinished``: the sizes of what lies at the place, and of a copy that is on its way.
    - ``generation``: that of the latter.
    - ``is_entangled``: the place also has another disk in it, or the project's Compose files.
    - ``mounts_at_boot``: as far as the host's settings show.
    """

    disk: str
    device: str
    free: int
    spare: int
    present: int
    unfinished: int
    generation: int
    is_mount_point: bool
    is_entangled: bool
    mounts_at_boot: bool


def survey_room(project: HostProject, keys: Sequence[str], paths: RecordFields) -> dict[str, RoomSurvey]:
    """Describe the room for some data. ``paths`` are fields that the record is about to get."""
    project.set_fields(paths)
    return {key: _survey_place(project, key) for key in keys}


def _survey_place(project: HostProject, key: str) -> RoomSurvey:
    existing = path = foresee_path(project, locate_data(project, key, is_target=True))
    mounts = list_mounts()
    while not os.path.exists(existing):
        existing = os.path.dirname(existing) or "/"
    mount, (free, spare) = find_mount(existing, mounts), measure_room(existing)
    automatic = {os.path.realpath(found.point) for found in list_mount_settings() if found.is_automatic}
    # A folder that is mounted onto itself, as Docker's may be, needs no setting.
    is_own_disk = mount.device != find_mount(os.path.dirname(mount.point), mounts).device
    inner = {other.point for other in mounts} - {path}
    return RoomSurvey(
        disk=mount.point,
        device=mount.device,
        free=free,
        spare=spare,
        present=measure_size(path),
        unfinished=measure_size(locate_unfinished(path)),
        generation=read_generation(path),
        is_mount_point=is_mount_point(path),
        is_entangled=any(is_within(other, path) for other in (*inner, project.record["folder"])),
        mounts_at_boot=not is_own_disk or mount.point in automatic or _is_self_mounting(mount),
    )


def _is_self_mounting(mount: Mount) -> bool:
    """ZFS mounts its own datasets, and a host that is a container gets its disks from outside."""
    return mount.kind == "zfs" or os.path.exists("/run/systemd/container")


def read_generation(path: str) -> int:
    """Return the generation of the unfinished copy of a place."""
    try:
        # It is the text of a link, so that nothing is opened in a folder that a container may have changed.
        return int(os.readlink(f"{locate_unfinished(path)}/{GENERATION}"))
    except (OSError, ValueError):
        return 0


def require_room(project: HostProject, sizes: dict[str, int], paths: RecordFields) -> None:
    """Raise `Failure` unless so many more bytes still fit, by key. The plan has asked for a margin, too."""
    require_gnu_tar()
    needed: dict[str, int] = {}
    for key, room in survey_room(project, [*sizes], paths).items():
        needed[room["device"]] = size = needed.get(room["device"], 0) + sizes[key]
        if size > room["free"]:
            raise Failure(
                f"the data needs {size >> 20} MB, and {room['disk']} has room for {room['free'] >> 20} MB"
            )


def clear_way(
    project: HostProject,
    key: str,
    labels: Mapping[str, str],
    generation: int,
    checksum: str,
    paths: RecordFields,
) -> None:
    """Get a place ready for data of a ``generation``. With the ``checksum`` of its old copy, that becomes the
    unfinished one. Raises `Failure` if somebody has changed it."""
    project.set_fields(paths)
    path = (place := create_place(project, key, labels)).path
    if read_generation(path) != generation:
        set_unfinished_aside(path)
    copy = open_unfinished(project, key, path)
    if read_generation(path) != generation:
        os.symlink(str(generation), f"{locate_unfinished(path)}/{GENERATION}")
    if checksum and has_files(path):
        require_unused(project, place)
        if check_seal(project, key, place) != (UNTOUCHED, checksum):
            raise Failure(f"{path} has changed since the plan was made")
        # With any other mark, the broken seal would mean that a service has run here.
        project.record["data"][key] = LEFT
        project.save_record()
        _take_as_base(path, copy)
        if place.volume:
            os.makedirs(path, exist_ok=True)
        project.forget_files(path)


def _take_as_base(path: str, copy: str) -> None:
    shutil.rmtree(copy)
    if is_mount_point(path):
        empty_disk(path, copy)
    elif is_real_folder(path):
        os.rename(path, copy)
    else:
        os.mkdir(copy)
        os.rename(path, f"{copy}/{split_path(path)[1]}")
