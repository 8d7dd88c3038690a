"""Saves the files that a project runs with, so that a later run can return to them.

A project's folder of releases has a list of files for each snapshot, and their contents.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import stat
from typing import TYPE_CHECKING

from overweave.agent.model.mount_paths import get_relocated_paths, is_within
from overweave.agent.model.releases import HostVersion, digest_settings
from overweave.agent.model.shipping import (
    SPECIAL,
    SavedFile,
    Snapshot,
    has_content,
    list_saved_files,
    list_scopes,
)
from overweave.agent.project.base.frames import CHUNK_BYTES, DATA, END, NOTE, send_frame
from overweave.agent.project.base.host_project import CONTENTS_FOLDER, HostProject, write_durably
from overweave.agent.project.files.file_actions import enter_parent
from overweave.agent.project.files.origins import read_signature
from overweave.agent.project.files.saved_contents import NO_LINKS_MARK, ContentStore
from overweave.agent.project.images.identity import inspect_container_image, inspect_image

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Mapping, Sequence


def _list_bind_mounts(project: HostProject, services: Container[str]) -> dict[str, str]:
    """Return the host's path of each target in the services' containers."""
    mounts = (mount for entry in project.list_entries(services) for mount in entry["Mounts"] or ())
    return {
        mount["Destination"]: project.bound_volumes.get(mount.get("Name", ""), mount["Source"])
        for mount in mounts
    }


def save_snapshot(
    project: HostProject, number: int, services: Mapping[str, Sequence[str]]
) -> dict[str, HostVersion]:
    """Save the shipped files, and return the parts of a `Version` that the host knows of each service.
    ``services`` has the images that each one mounts."""
    started = project.record["started"]
    mounted = {path for name in started for path in _list_bind_mounts(project, [name]).values()}
    store, files = ContentStore(project), {}
    # The copy of a Compose file counts, and not the one in an adopted folder.
    for path in sorted(project.manifest, key=lambda path: is_within(path, project.record["folder"])):
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            if saved := _save_file(project, path, list_scopes(path, mounted), store):
                files[relate_path(project, path)] = saved
    store.commit()
    return write_snapshot(project, number, services, files)


def write_snapshot(
    project: HostProject, number: int, services: Mapping[str, Sequence[str]], files: Mapping[str, SavedFile]
) -> dict[str, HostVersion]:
    """Save the list of files whose contents are stored, and describe the services that have been started."""
    started = project.record["started"]
    snapshot = Snapshot(folder=project.record["folder"], services=sorted(services), files={**files})
    write_durably(f"{project.releases_folder}/{number}.json", snapshot)
    return {
        name: _describe_version(project, name, images) for name, images in services.items() if name in started
    }


def relate_path(project: HostProject, path: str) -> str:
    """Return the path in the project from which a file was shipped."""
    relocated = sorted(get_relocated_paths(project.record).items(), key=lambda paths: -len(paths[1]))
    for source, target in relocated:
        if source != "~" and is_within(path, target):
            return os.path.normpath(source + path[len(target) :])
    return os.path.relpath(path, project.record["folder"])


def _save_file(project: HostProject, path: str, mounts: list[str], store: ContentStore) -> SavedFile | None:
    """Store the content of a shipped file, and return its entry; None if it is a container's by now.
    ``mounts`` are those that contain it."""
    shipped = project.manifest[path]
    is_writable = bool(mounts and list_scopes(path, project.record["writable"]))
    with enter_parent(mounts[0] if mounts else path, path) as name:
        info, signature = os.lstat(name), shipped.signature
        is_regular = stat.S_ISREG(info.st_mode)
        is_missing = has_content(signature) and signature not in store
        may_differ = not is_regular or info.st_mtime_ns != shipped.stamp
        # An edit by hand is a part of what runs. In a mount, the shipped content counts while we have it.
        if (is_regular and not mounts) or (is_missing and may_differ):
            signature = read_signature(name)
        is_theirs = is_writable and signature != shipped.signature
        if has_content(signature) and signature not in store and not is_theirs:
            try:
                signature = store.add_file(name)
            except OSError as e:
                # The entry stays, so that the release is known to be incomplete.
                send_frame(NOTE, f"warning: {path} can't be kept for a rollback: {e.strerror}")
    if signature != shipped.signature:
        if is_writable or signature in ("", SPECIAL):
            return None
        if mounts:
            send_frame(NOTE, f"warning: {path} was changed on this host, and the release keeps it as it is")
    mode = shipped.mode if is_regular or signature == shipped.signature else stat.S_IMODE(info.st_mode)
    return SavedFile(signature, mode, info.st_uid, info.st_gid, shipped.clone, shipped.is_tracked)


def digest_mounted_files(project: HostProject, service: str, signatures: Mapping[str, str]) -> str:
    """Return `Version.files` of a service, given the signatures of the project's files by their paths."""
    files = [
        (target + path[len(source) :], signature)
        for target, source in sorted(_list_bind_mounts(project, [service]).items())
        for path, signature in sorted(signatures.items())
        if is_within(path, source)
    ]
    return hashlib.sha256(json.dumps(files).encode()).hexdigest()


def _describe_version(project: HostProject, service: str, images: Sequence[str]) -> HostVersion:
    last, entries = project.record["started"][service], project.list_entries([service])
    signatures = {path: entry.signature for path, entry in project.manifest.items()}
    contents = {image: inspect_image(project, image).content for image in images}
    if entries:
        contents[""] = inspect_container_image(project, entries[0]).content
    return {
        "settings": digest_settings(last["settings"], last["content"]),
        "files": digest_mounted_files(project, service, signatures),
        "has_ended": {entry["State"] for entry in entries} == {"exited"},
        "images": contents,
    }


def read_snapshot(project: HostProject, number: int) -> Snapshot | None:
    """Return a snapshot's list; None if the host has none of that number."""
    with contextlib.suppress(FileNotFoundError), open(
        f"{project.releases_folder}/{number}.json", "rb"
    ) as file:
        snapshot: Snapshot = json.load(file)
        return snapshot
    return None


def send_saved_files(project: HostProject, signatures: Sequence[str]) -> None:
    """Stream each content with an end mark. The tool checks it against its digest."""
    for signature in signatures:
        path = f"{project.contents_folder}/{os.path.basename(signature)}"
        with contextlib.suppress(FileNotFoundError), open(
            os.open(path, os.O_RDONLY | os.O_NOFOLLOW), "rb"
        ) as file:
            while chunk := file.read(CHUNK_BYTES):
                send_frame(DATA, chunk)
        send_frame(END)


def prune_snapshots(project: HostProject, kept: Collection[int]) -> None:
    """Remove the other snapshots, and the contents that only they have."""
    if not os.path.isdir(folder := project.releases_folder):
        return
    for name in {*os.listdir(folder)} - {
        CONTENTS_FOLDER,
        NO_LINKS_MARK,
        *(f"{number}.json" for number in kept),
    }:
        os.unlink(f"{folder}/{name}")
    snapshots = filter(None, (read_snapshot(project, number) for number in kept))
    needed = {file.signature for snapshot in snapshots for file in list_saved_files(snapshot).values()}
    exposed = project.manifest.keys() & project.record["exposed"]
    needed.update(project.manifest[path].signature for path in exposed)
    for name in {*os.listdir(project.contents_folder)} - needed:
        os.unlink(f"{project.contents_folder}/{name}")
