"""Gives a one-off container its data, and records it as that of a service."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.shipping import CONTROL, FileRow, NamedPaths, list_scopes
from overweave.agent.project.base.frames import NEED, send_frame
from overweave.agent.project.base.host_project import HostProject, lock_records
from overweave.agent.project.base.state import list_entries
from overweave.agent.project.data.contents import observe_data
from overweave.agent.project.files.shipping import copy_files
from overweave.agent.project.services.requests import claim_data

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


def provide_data(
    project: HostProject,
    rows: Mapping[str, FileRow],
    scopes: dict[str, str],
    users: dict[str, list[str]],
    writable: Sequence[str],
    keys: Sequence[str],
    is_deployed: bool,
) -> None:
    """Mark the data with these ``keys`` as this host's own, and give the user's files to those ``writable``
    paths that no release has. If the service ``is_deployed``, its release has all that exist."""
    entries = list_entries(project.engine, project.name)
    mounted = [mount["Source"] for e in entries for mount in e["Mounts"] or () if mount["Type"] == "bind"]

    def is_taken(path: str) -> bool:
        return is_deployed or any(is_within(path, other) or is_within(other, path) for other in mounted)

    free = [path for path in writable if not (os.path.lexists(path) and is_taken(path))]
    # Otherwise Compose would later read whatever the container writes under their names.
    lacking = [path for path, kind in scopes.items() if kind == CONTROL and path not in project.manifest]
    only = [*free, *(path for path in lacking if list_scopes(path, free))]
    if only:
        _add_files(project, rows, scopes, only, users)
    else:
        send_frame(NEED, [])
    claim_data(project, keys, ())


def _add_files(
    project: HostProject,
    rows: Mapping[str, FileRow],
    scopes: dict[str, str],
    only: Sequence[str],
    users: dict[str, list[str]],
) -> None:
    record = project.record
    exposed = record["exposed"]
    outdated = record["outdated"]
    try:
        copy_files(project, rows, scopes, only, users, NamedPaths())
    finally:
        # The other files are still those of the release, and no container has seen a change.
        record["exposed"] = sorted({*exposed, *record["exposed"]})
        record["outdated"] = outdated
        project.save_record()


def note_written_data(name: str, keys: Sequence[str]) -> None:
    """Record what a project's one-off container has left in some data, so that its loss would be noticed."""
    if keys:
        with lock_records():
            project = HostProject(name)
            if known := [key for key in keys if key in project.record["data"]]:
                observe_data(project, known, has_run=True)
                project.save_record()
