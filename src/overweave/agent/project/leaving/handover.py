"""Moves a folder with data out of Overweave's folder, to one of the user's on the same host."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.linux.mounts import find_mount, list_mounts
from overweave.agent.model.data_keys import parse_key
from overweave.agent.model.mount_paths import get_relocated_paths, is_within
from overweave.agent.model.placement import ROOT
from overweave.agent.model.shipping import FOLDER
from overweave.agent.project.base.frames import BUSY, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, get_docker_group, run_program
from overweave.agent.project.base.state import get_name
from overweave.agent.project.data.copies import find_other_user
from overweave.agent.project.data.places import Place, locate_data
from overweave.agent.project.data.users import index_mounts, require_unused
from overweave.agent.project.files.origins import UNFINISHED, read_signature

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class Handover(TypedDict):
    """A folder or file with data. ``target`` is "" if it is to stay, and ``obstacle`` says why it can't go
    there."""

    key: str
    source: str
    target: str
    obstacle: str


def locate_top(project: HostProject) -> str:
    """Return the real path of the folder that has all of a project's shipped files."""
    return f"{os.path.realpath(ROOT)}/{project.name}"


def list_handovers(project: HostProject, sources: Mapping[str, str], folder: str) -> list[Handover]:
    """Return where Compose looks for some data, by its key, if the Compose file is in ``folder``."""
    handovers = []
    for key, source in sorted(sources.items()):
        target = folder and os.path.realpath(os.path.join(folder, parse_key(key).path))
        obstacle = target and _find_obstacle(project, key, source, target)
        handovers.append(Handover(key=key, source=source, target=target, obstacle=obstacle))
    return handovers


def _find_obstacle(project: HostProject, key: str, source: str, target: str) -> str:
    if is_within(target, os.path.realpath(ROOT)) or is_within(source, target):
        return f"{ROOT} is Overweave's"
    if user := find_other_user(project, locate_data(project, key)):
        return f"it is needed by {user}"
    if users := index_mounts(project).list_users(Place(target)):
        return f"{get_name(users[0][0])} mounts that"
    for point in (mount.point for mount in list_mounts()):
        if is_within(point, source) or is_within(point, target):
            return f"a disk is mounted at {point}"
    parent = os.path.dirname(target)
    while not os.path.lexists(parent):
        parent = os.path.dirname(parent)
    if not os.path.isdir(parent):
        return f"{parent} is no folder"
    for path in _walk_all(target):
        # The user's clone has what was shipped. Anything else would be lost.
        if read_signature(path) not in ("", FOLDER) and not _is_equal(path, source + path[len(target) :]):
            return f"{path} is in the way"
    return ""


def _walk_all(top: str) -> Iterator[str]:
    yield top
    for folder, folders, files in os.walk(top):
        yield from (f"{folder}/{name}" for name in sorted(folders + files))


def _is_equal(path: str, other: str) -> bool:
    """Return whether two paths have the same content, and no link is on the way to the ``other``."""
    is_direct = os.path.realpath(os.path.dirname(other)) == os.path.dirname(other)
    return is_direct and os.path.lexists(other) and read_signature(path) == read_signature(other)


def hand_over_data(project: HostProject, key: str, source: str, target: str) -> None:
    """Move some data to a path of this host, and record that, so that `up` would find it there."""
    place = locate_data(project, key)
    if place.path != source:
        raise Failure(f"{source} has changed since it was listed", "", "run the same command again")
    require_unused(project, place)
    if obstacle := _find_obstacle(project, key, source, target):
        raise Failure(f"{source} can't be moved to {target}: {obstacle}")
    _create_parents(parent := os.path.dirname(target))
    if _locate_disk(source) == _locate_disk(parent):
        _remove_tree(target)
        os.rename(source, target)
    else:
        _copy_to_other_disk(source, target)
    _record_place(project, key, source, target)
    _remove_tree(source)


def _locate_disk(path: str) -> tuple[str, int]:
    """Return what must be equal for a rename."""
    return find_mount(path).point, os.stat(path).st_dev


def _create_parents(folder: str) -> None:
    """Create a folder if it is missing. The first new one protects the data as `ROOT` has."""
    if os.path.isdir(folder):
        return
    is_first = os.path.isdir(os.path.dirname(folder))
    _create_parents(os.path.dirname(folder))
    os.mkdir(folder, 0o750 if is_first else 0o755)
    if is_first:
        os.chown(folder, 0, get_docker_group())


def _remove_tree(path: str) -> None:
    run_program(f"{path} can't be removed", "rm", "-rf", "--one-file-system", "--", path)


def _copy_to_other_disk(source: str, target: str) -> None:
    """Copy a path, so that the target has all of it or nothing."""
    send_frame(BUSY, f"copying {source} to the disk of {target}")
    _remove_tree(unfinished := target + UNFINISHED)
    os.mkdir(unfinished, 0o700)
    try:
        copy = f"{unfinished}/copy"
        run_program(f"{source} can't be copied, and stays", "cp", "--archive", "--", source, copy)
        run_program(f"{target} can't be written", "sync", "-f", unfinished)
        _remove_tree(target)
        os.rename(copy, target)
    finally:
        _remove_tree(unfinished)


def _record_place(project: HostProject, key: str, source: str, target: str) -> None:
    record = project.record
    inner = [other for other in record["details"] if is_within(locate_data(project, other).path, source)]
    get_relocated_paths(record)[parse_key(key).path] = target
    record["writable"] = sorted({*record["writable"], target})
    for other in inner:
        if os.path.exists(path := locate_data(project, other).path):
            record["details"][other]["mount_point"] = find_mount(path).point
            record["details"][other]["inode"] = os.stat(path).st_ino
    run_program(f"{target} can't be written", "sync", "-f", target)
    project.save_record()
