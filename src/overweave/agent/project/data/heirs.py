"""Gives a new container the rescued change of its predecessor, before it starts. The rescue itself stays."""

from __future__ import annotations

import contextlib
import functools
import json
import subprocess
import tarfile
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.files import open_regular_file
from overweave.agent.project.base.frames import CHUNK_BYTES, NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, run_program, start_program
from overweave.agent.project.base.state import get_name
from overweave.agent.project.containers.written_files import DELETED
from overweave.agent.runtime.engine import EngineError

from .rescues import DELETIONS_FILE, Deletions, get_number, list_mount_targets

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from overweave.agent.model.placement import Rescue


def hand_over_rescues(project: HostProject, services: Collection[str]) -> None:
    """Give the rescues that are due to the services' containers that have yet to start. Raises `Failure`."""
    for service in project.record["rescues"].keys() & services:
        rescues, entries = project.record["rescues"][service], project.list_entries([service])
        heirs = sorted((entry for entry in entries if entry["State"] == "created"), key=get_number)
        for rescue, heir in zip([rescue for rescue in rescues if rescue["is_due"]], heirs):
            if volume := project.engine.get(f"/volumes/{rescue['volume']}"):
                send_frame(NOTE, _hand_over(project, rescue, volume["Mountpoint"], heir))
            rescues.remove(rescue)
            project.save_record_if_possible()


def _hand_over(project: HostProject, rescue: Rescue, folder: str, heir: Any) -> str:
    """Give a container a rescue if that fits it, and return the line that says so."""
    name, deletions = get_name(heir), _read_deletions(folder)
    # A deletion could reach into a new mount.
    has_new_mounts = deletions.paths and not {*list_mount_targets(heir)} <= {*deletions.mounts}
    if heir["ImageID"] != rescue["image"] or has_new_mounts:
        why = "further mounts" if has_new_mounts else "another image"
        return f"warning: {name} has {why}, and starts without the files in the volume {rescue['volume']}"
    failure = f"{name} can't get the files in the volume {rescue['volume']}"
    try:
        _copy_files(project, heir["Id"], folder, failure)
        _delete_paths(project, heir["Id"], deletions.paths, failure)
    except EngineError as e:
        raise Failure(failure, str(e)) from e
    # After a power loss, the copy would be empty.
    run_program("", "sync", "-f", folder)
    return f"{name} has got what its predecessor here had written, and {rescue['volume']} keeps a copy"


def _read_deletions(folder: str) -> Deletions:
    with contextlib.suppress(FileNotFoundError), open_regular_file(
        f"{folder}/{DELETIONS_FILE}"
    ) as descriptor:
        if descriptor is not None:
            with open(descriptor, "rb", closefd=False) as file:
                return Deletions(**json.load(file))
    return Deletions()


def _unpack_archive(project: HostProject, container_id: str, chunks: Iterable[bytes]) -> str:
    """Return why the engine refuses. Unlike `docker cp`, it lets a link take the place of a folder."""
    return project.engine.put(f"/containers/{container_id}/archive?path=/", chunks)


def _copy_files(project: HostProject, container_id: str, folder: str, failure: str) -> None:
    options = "--numeric-owner", "--anchored", f"--exclude=./{DELETIONS_FILE}"
    with start_program(
        failure, "tar", *options, "-cf", "-", "-C", folder, ".", stdout=subprocess.PIPE
    ) as tar:
        chunks = iter(functools.partial(tar.stdout.read, CHUNK_BYTES), b"")
        if problem := _unpack_archive(project, container_id, chunks):
            raise Failure(failure, problem)


def _delete_paths(project: HostProject, container_id: str, paths: Sequence[str], failure: str) -> None:
    """Delete paths in a container that has not started, and see that they are gone.

    The engine has no request for that. But it clears a path before it unpacks something there, and a hard
    link to itself then fails, and leaves nothing.
    """
    for path in paths:
        link = tarfile.TarInfo(path[1:])
        link.type, link.linkname = tarfile.LNKTYPE, link.name
        _unpack_archive(project, container_id, [link.tobuf() + bytes(2 * tarfile.BLOCKSIZE)])
    changes = project.engine.get(f"/containers/{container_id}/changes") if paths else ()
    if staying := {*paths} - {change["Path"] for change in changes or () if change["Kind"] == DELETED}:
        raise Failure(failure, f"{min(staying)} can't be deleted in it")
