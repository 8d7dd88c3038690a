"""Gives a project's data its place, and marks this host's copies. None of this deletes data."""

from __future__ import annotations

import contextlib
import os
import shutil
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.linux.mounts import find_mount
from overweave.agent.model.data_keys import VOLUME, parse_key
from overweave.agent.model.placement import (
    ARRIVED,
    LEFT,
    UNTOUCHED,
    CopyDetails,
    RecordFields,
    is_anonymous,
    is_within,
)
from overweave.agent.model.shipping import decode_manifest

from .frames import NOTE, Failure, send_frame
from .origins import UNFINISHED, has_files, set_aside, walk_paths
from .places import Place, check_seal, compute_fingerprint, is_shared, locate_data, require_unused
from .project import HostProject, run_program
from .state import LABEL

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

TAR = ("tar", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--blocking-factor=128")
"""ACLs travel as attributes: --acls would go by the users' names, whose numbers differ between hosts."""
NOT_DATA = ("lost+found", UNFINISHED)
"""These names at the top of a folder are not copied."""


class SourceData(TypedDict):
    """``seal`` is as in `CopyDetails`, and ``shipped`` has the manifest's entries, by relative path."""

    seal: list[str]
    shipped: dict[str, Sequence[object]]
    lineage: list[str]


def locate_unfinished(path: str) -> str:
    """Return where a copy is unpacked: beside its place, or inside one that is a disk of its own."""
    return f"{path}/{UNFINISHED}" if find_mount(path).point == path else path + UNFINISHED


def measure_size(path: str) -> int:
    """Return the bytes that a path takes on its disk; 0 if it is missing."""
    return int((run_program("", "du", "-sB1", "--", path) or "0").split()[0]) if os.path.lexists(path) else 0


def require_room(project: HostProject, sizes: dict[str, int], paths: RecordFields) -> None:
    """Raise `Failure` unless the data fits beside all that is there."""
    project.set_fields(paths)
    require_gnu_tar()
    needed: dict[int, int] = {}
    for key, size in sizes.items():
        if path := locate_data(project, key).path:
            size -= measure_size(locate_unfinished(path))
        path = path or f"{project.engine.get('/info')['DockerRootDir']}/volumes"
        while not os.path.exists(path):
            path = os.path.dirname(path)
        device, free = os.stat(path).st_dev, shutil.disk_usage(path).free
        needed[device] = needed.get(device, 0) + size
        if needed[device] > free:
            raise Failure(
                f"the data needs {needed[device] >> 20} MB, and {path} has room for {free >> 20} MB"
            )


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
    project.record["details"].setdefault(key, {})["is_awaited"] = True
    project.save_record()
    # Only root may enter the outer folder, since the inner one gets the source's owner and mode.
    os.makedirs(unfinished := locate_unfinished(path), 0o700, exist_ok=True)
    os.makedirs(copy := f"{unfinished}/copy", exist_ok=True)
    is_beside = not is_within(unfinished, path)
    if is_beside and not os.listdir(copy) and 0 < measure_size(path) < shutil.disk_usage(copy).free:
        # If this fails, there is only more to send.
        run_program("", "cp", "--archive", "--reflink=auto", "--", "/".join(split_path(path)), copy)
    return bool(os.listdir(copy))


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
        volume=place.volume, seal=[compute_fingerprint(path), source["seal"][1]], lineage=source["lineage"]
    )
    project.save_record()


def create_place(project: HostProject, key: str, labels: Mapping[str, str]) -> Place:
    if (place := locate_data(project, key)).volume and not place.path and not place.obstacle:
        # Compose would offer to recreate a volume whose hash is that of another version.
        options = [f"--label={name}={text}" for name, text in labels.items() if name != f"{LABEL}config-hash"]
        run_program("the volume can't be created", "docker", "volume", "create", *options, place.volume)
        place = locate_data(project, key)
    if not place.path:
        raise Failure(f"{key} can't be written: {place.obstacle}")
    return place


def put_in_place(project: HostProject, place: Place, copy: str) -> None:
    path = place.path
    if find_mount(path).point != path:
        _clear_place(project, place)
        os.rename(copy, path)
        return
    require_unused(project, place)
    there = [f"{path}/{name}" for name in os.listdir(path) if name not in NOT_DATA]
    if any(map(has_files, there)):
        raise Failure(f"{path} has data already")
    for folder in there:
        _remove_empty_folders(folder)
    # Renaming keeps all of the entries, and tar all of the folder itself.
    script = 'cd "$1"; to=$2; shift 2; "$@" --format=posix --no-recursion -cf- . | "$@" -C "$to" -xpf-'
    for name in os.listdir(copy):
        os.rename(f"{copy}/{name}", f"{path}/{name}")
    run_program(f"{path} can't be written", "sh", "-ec", script, "sh", copy, path, *TAR)


def _remove_empty_folders(top: str) -> None:
    for path in reversed(list(walk_paths(top))):
        with contextlib.suppress(OSError):
            os.rmdir(path)


def _clear_place(project: HostProject, place: Place) -> None:
    """Set aside whatever lies at a place."""
    require_unused(project, place)
    if os.path.isdir(place.path) and not has_files(place.path):
        _remove_empty_folders(place.path)
    if os.path.lexists(place.path):
        send_frame(NOTE, f"what was there is kept as {set_aside(place.path)}")
    project.forget_files(place.path)


def renew_place(project: HostProject, key: str, sets_aside: bool) -> None:
    """Forget what a place has had, so that a service may start on what lies there, or else on nothing."""
    place = locate_data(project, key)
    if sets_aside and has_files(place.path):
        _clear_place(project, place)
        if place.volume:
            os.mkdir(place.path)
    project.record["data"].pop(key, None)
    project.record["details"][key] = CopyDetails(volume=place.volume if place.path else "")
    project.save_record()


def seal_data(project: HostProject, key: str, seal: list[str]) -> None:
    """Record that data was copied. Raises `Failure` if somebody has written to it meanwhile."""
    require_unused(project, place := locate_data(project, key), allows_readers=True)
    if compute_fingerprint(place.path) != seal[0]:
        raise Failure(f"{place.path} has changed while it was copied")
    project.record["details"].setdefault(key, {})["seal"] = seal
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
            with contextlib.suppress(FileNotFoundError):
                details["seal"] = [compute_fingerprint(place.path), ""]
    project.save_record()
