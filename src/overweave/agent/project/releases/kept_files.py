"""Takes a snapshot from the tool, for services that have moved here, and says what is left of all."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.model.releases import HostVersion, list_versions, make_release_tag
from overweave.agent.model.shipping import (
    FileRow,
    SavedFile,
    decode_wanted_files,
    has_content,
    list_saved_files,
)
from overweave.agent.project.base.frames import NEED, Failure, read_chunks, send_frame
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.files.origins import read_signature
from overweave.agent.project.files.saved_contents import ContentStore
from overweave.agent.project.images.identity import inspect_image

from .snapshots import read_snapshot, relate_path, write_snapshot

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


class KeptSnapshot(TypedDict):
    """The ``services`` of a snapshot, and the paths of its files that are ``spoilt``."""

    number: int
    services: list[str]
    spoilt: list[str]


class KeptReleases(TypedDict):
    """What a host has of a project's releases. ``images`` are the contents of those that it has."""

    snapshots: list[KeptSnapshot]
    images: list[str]


def receive_snapshot(
    project: HostProject, rows: Mapping[str, FileRow], number: int, services: Mapping[str, Sequence[str]]
) -> dict[str, HostVersion]:
    """Do what `save_snapshot` does, with the tool's files. The project's folder may have another release's
    Compose files."""
    store, files = ContentStore(project), decode_wanted_files(rows)
    paths = {file.signature: path for path, file in files.items() if has_content(file.signature)}
    lacking = [signature for signature in paths if signature not in store]
    send_frame(NEED, [paths[signature] for signature in lacking])
    for signature in lacking:
        if store.add_chunks(read_chunks()) != signature:
            raise Failure(f"the source of {paths[signature]} has changed during the run")
    store.commit()
    saved = {
        relate_path(project, path): SavedFile(
            file.signature, file.mode, file.owner, file.group or 0, file.clone, file.is_tracked
        )
        for path, file in files.items()
    }
    return write_snapshot(project, number, services, saved)


def inspect_releases(project: HostProject, numbers: Sequence[int], contents: Sequence[str]) -> KeptReleases:
    """Return those of the snapshots and of the images with these contents that the host has."""
    store, intact, snapshots = project.contents_folder, set(), []
    with contextlib.suppress(FileNotFoundError):
        intact = {name for name in os.listdir(store) if read_signature(f"{store}/{name}") == name}
    for number in numbers:
        if snapshot := read_snapshot(project, number):
            files = list_saved_files(snapshot).items()
            spoilt = [
                path for path, file in files if has_content(file.signature) and file.signature not in intact
            ]
            snapshots.append(KeptSnapshot(number=number, services=snapshot["services"], spoilt=spoilt))
    names = [name for version in list_versions(project.record["history"]) for name in version["names"]]
    names += (make_release_tag(project.name, content) for content in contents)
    found = {inspect_image(project, name).content for name in {*names}}
    return KeptReleases(snapshots=snapshots, images=sorted(found.intersection(contents)))
