"""Gives a project's data its place, and marks this host's copies. None of this deletes data."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import time
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.linux.mounts import find_mount
from overweave.agent.model.compose_insides import PROJECT_LABEL, name_label
from overweave.agent.model.data_keys import VOLUME, parse_key
from overweave.agent.model.mount_paths import is_anonymous
from overweave.agent.model.placement import ARRIVED, LEFT, UNTOUCHED, CopyDetails, RecordFields
from overweave.agent.model.shipping import decode_manifest
from overweave.agent.project.base.frames import NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.files.origins import (
    ASIDE,
    NOT_DATA,
    choose_aside_name,
    find_last_write,
    has_files,
    list_asides,
    set_aside,
    walk_paths,
)

from .disks import find_missing_disk
from .mount_points import (
    ASIDE_STEM,
    choose_inner_aside,
    complete_renames,
    drop_note,
    empty_disk,
    fill_disk,
    is_mount_point,
    is_real_folder,
    list_contents,
    make_own_folder,
    move_off_disk,
)
from .places import Place, foresee_path, is_shared, locate_data, locate_unfinished, name_stand_in
from .seals import check_seal, compute_fingerprint
from .users import require_unused

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

SPARE_SHARE, SPARE_BYTES = 0.05, 1 << 30
"""A copy leaves the lesser of the two free, for whatever else writes to its disk."""
UNLIMITED_BYTES = 1 << 60
"""The room on a file system that reports no size at all, as some of FUSE do."""


class SourceData(TypedDict):
    """``seal`` is as in `CopyDetails`, and ``shipped`` has the manifest's entries, by relative path."""

    seal: list[str]
    shipped: dict[str, Sequence[object]]
    lineage: list[str]


def measure_size(path: str) -> int:
    """Return the bytes that a path takes on its disk, apart from `NOT_DATA`; 0 if it is missing."""
    if not os.path.lexists(path):
        return 0
    top = re.sub(r"[][*?\\]", r"\\\g<0>", path)
    own = (f"--exclude={top}/{name}" for name in NOT_DATA)
    return int((run_program("", "du", "-sB1", *own, "--", path) or "0").split()[0])


def measure_room(path: str) -> tuple[int, int]:
    """Return the free bytes on the disk of a path that exists, and how many of them a copy must leave."""
    usage = shutil.disk_usage(path)
    if not usage.total:
        return UNLIMITED_BYTES, 0
    return usage.free, min(SPARE_BYTES, int(SPARE_SHARE * usage.total))


def _has_room_for(path: str, folder: str) -> bool:
    free, spare = measure_room(folder)
    return measure_size(path) + spare < free


def require_gnu_tar() -> None:
    if not shutil.which("tar") or "GNU" not in run_program("", "tar", "--version"):
        raise Failure("moving data needs GNU tar, from the package tar")


def split_path(path: str) -> tuple[str, str]:
    """Return the folder that has some data, and the data's name in it: "." unless it is a single file."""
    return (path, ".") if os.path.isdir(path) else os.path.split(path)


def read_labels(project: HostProject, key: str) -> dict[str, str]:
    """Return the labels of a named volume; none for other data."""
    volume = (
        project.engine.get(f"/volumes/{parse_key(key).volume}") if parse_key(key).kind == VOLUME else None
    )
    return dict((volume or {}).get("Labels") or {})


def prepare_copy(project: HostProject, key: str, labels: Mapping[str, str], paths: RecordFields) -> bool:
    """Make the folder into which data is copied, and return whether it has a base: the remains of an earlier
    try, or else a duplicate of the outdated copy. A new volume gets these ``labels``."""
    project.set_fields(paths)
    path = create_place(project, key, labels).path
    copy = open_unfinished(project, key, path)
    is_duplicated = not (is_mount_point(path) or os.listdir(copy)) and os.path.lexists(path)
    if is_duplicated and _has_room_for(path, copy):
        # If this fails, there is only more to send.
        run_program("", "cp", "--archive", "--reflink=auto", "--", "/".join(split_path(path)), copy)
    return bool(os.listdir(copy))


def open_unfinished(project: HostProject, key: str, path: str) -> str:
    """Record that data is on its way to a path, and return the folder of its copy."""
    details = project.record["details"].setdefault(key, {})
    details["is_awaited"], details["mount_point"] = True, find_mount(path).point
    project.save_record()
    return create_unfinished(path)


def create_unfinished(path: str, *, anew: bool = False) -> str:
    """Make the folder for the copy of a place, and return it."""
    # Only root may enter the outer folder, since the inner one gets the source's owner and mode.
    make_own_folder(unfinished := locate_unfinished(path))
    os.chown(unfinished, 0, 0)
    os.chmod(unfinished, 0o700)
    make_own_folder(copy := f"{unfinished}/copy")
    if anew:
        shutil.rmtree(copy)
        make_own_folder(copy)
    return copy


def set_unfinished_aside(path: str) -> None:
    """Keep the unfinished copy of a place like an old one, so that no other copy is made on top of it."""
    copy = f"{(unfinished := locate_unfinished(path))}/copy"
    if is_real_folder(unfinished) and is_real_folder(copy) and has_files(copy):
        os.rename(
            copy, aside := choose_inner_aside(path) if is_mount_point(path) else choose_aside_name(path)
        )
        send_frame(NOTE, f"the unfinished copy is kept as {aside}")
    shutil.rmtree(unfinished, ignore_errors=True)


def list_place_asides(path: str) -> list[str]:
    """Return what was set aside from a place, beside it or inside."""
    inner = list_asides(f"{path}/{ASIDE}/{ASIDE_STEM}") if is_real_folder(f"{path}/{ASIDE}") else []
    return [*list_asides(path), *filter(is_real_folder, inner)]


def record_arrival(project: HostProject, key: str, place: Place, source: SourceData) -> None:
    path = place.path
    if source["shipped"]:
        project.record["writable"] = sorted({*project.record["writable"], path})
        project.save_record()
    project.manifest.update(
        {path + name: entry for name, entry in decode_manifest(source["shipped"]).items()}
    )
    project.save_manifest()
    run_program(f"{path} can't be written", "sync", "-f", path)
    project.record["data"][key] = ARRIVED
    project.record["details"][key] = CopyDetails(
        volume=place.volume,
        mount_point=find_mount(path).point,
        inode=os.stat(path).st_ino,
        seal=[compute_fingerprint(path), source["seal"][1]],
        lineage=source["lineage"],
        current_until=time.time(),
    )
    project.save_record()
    drop_note(path)


def create_place(project: HostProject, key: str, labels: Mapping[str, str]) -> Place:
    """Return the place to which data is about to be copied. A new volume gets these ``labels``."""
    place = locate_data(project, key, is_target=True)
    if disk := find_missing_disk(project.record, foresee_path(project, place))[0]:
        raise Failure(f"the disk for the data is not mounted at {disk}")
    if place.volume and not place.path and not place.obstacle:
        # Compose would take a stand-in with all labels for the volume itself.
        is_stand_in = place.volume == name_stand_in(parse_key(key).volume)
        create_volume(place.volume, {PROJECT_LABEL: project.name} if is_stand_in else labels)
        place = locate_data(project, key)
    if not place.path:
        raise Failure(f"{key} can't be written: {place.obstacle}")
    if is_mount_point(place.path):
        complete_renames(place.path)
    return place


def create_volume(name: str, labels: Mapping[str, str]) -> None:
    """Make a plain volume, unless one has that name."""
    # Compose would offer to recreate a volume whose hash is that of another version.
    options = [f"--label={key}={text}" for key, text in labels.items() if key != name_label("config-hash")]
    run_program("the volume can't be created", "docker", "volume", "create", *options, name)


def put_in_place(project: HostProject, place: Place, copy: str) -> None:
    """Make a verified copy the data of a place, and set aside what that has. `record_arrival` follows."""
    _clear_place(project, place)
    if is_mount_point(place.path):
        fill_disk(place.path, copy)
    else:
        os.rename(copy, place.path)


def _remove_empty_folders(top: str) -> None:
    for path in reversed(list(walk_paths(top))):
        with contextlib.suppress(OSError):
            os.rmdir(path)


def _clear_place(project: HostProject, place: Place) -> None:
    """Set aside whatever lies at a place."""
    require_unused(project, place)
    if is_mount_point(place.path):
        _clear_disk(place.path)
    else:
        if os.path.isdir(place.path) and not has_files(place.path):
            _remove_empty_folders(place.path)
        if os.path.lexists(place.path):
            send_frame(NOTE, f"what was there is kept as {set_aside(place.path)}")
    project.forget_files(place.path)


def _clear_disk(disk: str) -> None:
    complete_renames(disk)
    entries = [f"{disk}/{name}" for name in list_contents(disk)]
    if not any(map(has_files, entries)):
        for folder in filter(is_real_folder, entries):
            _remove_empty_folders(folder)
    if list_contents(disk):
        empty_disk(disk, aside := choose_inner_aside(disk))
        send_frame(NOTE, f"what was there is kept as {aside}")


def _free_disk(disk: str) -> None:
    """Take what is set aside off a disk that has nothing else. PostgreSQL, for one, begins only in a folder
    without any entry; where lost+found is, it was never told to."""
    if os.listdir(disk) != [ASIDE]:
        return
    if _has_room_for(f"{disk}/{ASIDE}", os.path.dirname(disk)):
        for aside in list_asides(f"{disk}/{ASIDE}/{ASIDE_STEM}"):
            send_frame(NOTE, f"that is now {move_off_disk(disk, aside)}, so that the disk is empty")
    try:
        os.rmdir(f"{disk}/{ASIDE}")
    except OSError:
        send_frame(NOTE, f"there is no room beside {disk}: if the service wants it empty, move {ASIDE} away")


def renew_place(project: HostProject, key: str, sets_aside: bool) -> None:
    """Forget what a place has had, so that a service may start on what lies there, or else on nothing."""
    place = locate_data(project, key)
    if is_mount_point(place.path):
        complete_renames(place.path)
        set_unfinished_aside(place.path)
        if sets_aside:
            if has_files(place.path):
                _clear_place(project, place)
            _free_disk(place.path)
    elif sets_aside and has_files(place.path):
        _clear_place(project, place)
        if place.volume:
            os.mkdir(place.path)
        # Docker makes a mounted path anew, but not the folder of a bound volume.
        for name in place.bound:
            os.makedirs(project.bound_volumes[name], exist_ok=True)
    project.record["data"].pop(key, None)
    project.record["details"][key] = CopyDetails(volume=place.volume if place.path else "")
    if place.path:
        project.record["details"][key]["mount_point"] = find_mount(place.path).point
    project.save_record()


def seal_data(project: HostProject, key: str, seal: list[str]) -> None:
    """Record that data was copied. Raises `Failure` if somebody has written to it meanwhile."""
    require_unused(project, place := locate_data(project, key), allows_readers=True)
    if compute_fingerprint(place.path) != seal[0]:
        raise Failure(f"{place.path} has changed while it was copied")
    project.record["details"].setdefault(key, {})["seal"] = seal
    project.record["details"][key]["current_until"] = time.time()
    project.record["details"][key].setdefault("lineage", []).extend(seal)
    project.save_record()


def leave_data(project: HostProject, keys: Sequence[str]) -> None:
    """Mark copies as outdated, and seal them, so that a later run can tell whether somebody has changed
    them."""
    for key in keys:
        place, details = locate_data(project, key), project.record["details"].setdefault(key, {})
        project.record["data"][key] = LEFT
        if is_anonymous(key) and place.path:
            details["volume"] = place.volume
        if not is_shared(key, place) and check_seal(project, key, place)[0] != UNTOUCHED:
            details["seal"] = [compute_fingerprint(place.path), ""]
            # Its host may have been away for long, so the present time would say too much.
            details["current_until"] = find_last_write(place.path, None)
    project.save_record()
