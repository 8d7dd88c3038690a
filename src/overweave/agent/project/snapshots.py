"""Saves the files that a project runs with, so that a later run can return to them.

A project's folder of releases has a list of files for each snapshot, and each content once, named by its
digest.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import shutil
import stat
from typing import TYPE_CHECKING

from overweave.agent.model.placement import STATE_FOLDER, is_within
from overweave.agent.model.releases import HostVersion
from overweave.agent.model.shipping import (
    FOLDER,
    LINK,
    SavedFile,
    Snapshot,
    list_saved_files,
    list_scopes,
)

from .file_actions import enter_parent
from .frames import CHUNK_BYTES, DATA, END, send_frame
from .images import inspect_image
from .origins import read_signature
from .project import HostProject, run_program, write_durably

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Mapping, Sequence


def locate_releases(project: HostProject) -> str:
    return f"{STATE_FOLDER}/{project.name}.releases"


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
    os.makedirs(store := f"{locate_releases(project)}/files", 0o700, exist_ok=True)
    started = project.record["started"]
    mounted = {path for name in started for path in _list_bind_mounts(project, [name]).values()}
    stored, files = set(os.listdir(store)), {}
    # The copy of a Compose file counts, and not the one in an adopted folder.
    for path in sorted(project.manifest, key=lambda path: is_within(path, project.record["folder"])):
        with contextlib.suppress(OSError):
            files[_relate_path(project, path)] = _save_file(project, path, list_scopes(path, mounted), stored)
    run_program("", "sync", "-f", store)
    snapshot = {"folder": project.record["folder"], "services": sorted(services), "files": files}
    write_durably(f"{locate_releases(project)}/{number}.json", snapshot)
    return {
        name: _describe_version(project, name, images) for name, images in services.items() if name in started
    }


def _relate_path(project: HostProject, path: str) -> str:
    """Return the path in the project from which a file was shipped."""
    pins = sorted(project.record["pins"].items(), key=lambda pin: -len(pin[1]))
    for source, target in pins:
        if source != "~" and is_within(path, target):
            return os.path.normpath(source + path[len(target) :])
    return os.path.relpath(path, project.record["folder"])


def _save_file(project: HostProject, path: str, mounts: list[str], stored: set[str]) -> SavedFile:
    """Store a file's content, and return its signature, mode, owner and group. Raises `OSError`."""
    signature, mode, _ = project.manifest[path]
    with enter_parent(mounts[0] if mounts else path, path) as name:
        info = os.lstat(name)
        if stat.S_ISREG(info.st_mode) and not mounts:
            signature = read_signature(name)  # An edit by hand is a part of what runs.
        if not signature.startswith((FOLDER, LINK)) and signature not in stored:
            if read_signature(name) != signature:
                raise FileNotFoundError
            is_read_only = bool(mounts) and not list_scopes(path, project.record["writable"])
            _store_content(name, f"{locate_releases(project)}/files/{signature}", may_link=is_read_only)
            stored.add(signature)
    return SavedFile(signature, mode, info.st_uid, info.st_gid)


def _store_content(name: str, target: str, *, may_link: bool) -> None:
    """A link takes no room, and keeps the content because `up` replaces a file instead of writing it."""
    with contextlib.suppress(OSError):
        if may_link:
            os.link(name, target, follow_symlinks=False)
            return
    with open(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as source:
        with open(f"{target}.new", "wb") as copy:
            shutil.copyfileobj(source, copy)
        os.replace(f"{target}.new", target)


def digest_settings(settings: str, content: str) -> str:
    """Return `Version.settings` for these fields of `Started`."""
    return hashlib.sha256((settings + content).encode()).hexdigest()


def _describe_version(project: HostProject, service: str, images: Sequence[str]) -> HostVersion:
    last, entries = project.record["started"][service], project.list_entries([service])
    files = [
        (target + path[len(source) :], entry.signature)
        for target, source in sorted(_list_bind_mounts(project, [service]).items())
        for path, entry in sorted(project.manifest.items())
        if is_within(path, source)
    ]
    named = {image: image for image in images}
    if entries:
        named[""] = entries[0]["ImageID"]
    return {
        "settings": digest_settings(last["settings"], last["content"]),
        "files": hashlib.sha256(json.dumps(files).encode()).hexdigest(),
        "has_ended": {entry["State"] for entry in entries} == {"exited"},
        "images": {key: inspect_image(project, name).content for key, name in named.items()},
    }


def read_snapshot(project: HostProject, number: int) -> Snapshot | None:
    """Return a snapshot's list; None if the host has none of that number."""
    with contextlib.suppress(FileNotFoundError), open(
        f"{locate_releases(project)}/{number}.json", "rb"
    ) as file:
        snapshot: Snapshot = json.load(file)
        return snapshot
    return None


def send_saved_files(project: HostProject, signatures: Sequence[str]) -> None:
    """Stream each content with an end mark. The tool checks it against its digest."""
    for signature in signatures:
        path = f"{locate_releases(project)}/files/{os.path.basename(signature)}"
        with contextlib.suppress(FileNotFoundError), open(
            os.open(path, os.O_RDONLY | os.O_NOFOLLOW), "rb"
        ) as file:
            while chunk := file.read(CHUNK_BYTES):
                send_frame(DATA, chunk)
        send_frame(END)


def prune_snapshots(project: HostProject, kept: Collection[int]) -> None:
    """Remove the other snapshots, and the contents that only they have."""
    if not os.path.isdir(folder := locate_releases(project)):
        return
    for name in {*os.listdir(folder)} - {"files", *(f"{number}.json" for number in kept)}:
        os.unlink(f"{folder}/{name}")
    snapshots = filter(None, (read_snapshot(project, number) for number in kept))
    needed = {file.signature for snapshot in snapshots for file in list_saved_files(snapshot).values()}
    for name in {*os.listdir(f"{folder}/files")} - needed:
        os.unlink(f"{folder}/files/{name}")
