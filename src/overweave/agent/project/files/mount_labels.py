"""Lets containers that SELinux confines open what we have put on the host for them.

Under plain Compose, the user labels a folder before the first start, or mounts it with `:z`. Ours doesn't
exist before `up`, a secret has no `:z`, and data may come from a host without labels.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any

from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import ROOT
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.labels import (
    has_selinux,
    is_unchosen,
    make_folders,
    read_label,
    write_label,
)
from overweave.agent.project.base.state import STOPPED, is_confined

if TYPE_CHECKING:
    from collections.abc import Collection

SHARED_LABEL = b"system_u:object_r:container_file_t:s0\0"
"""What Docker gives to a mount with `:z`."""


def confines_containers(project: HostProject) -> bool:
    return has_selinux() and "name=selinux" in (project.engine.get("/info")["SecurityOptions"] or ())


def label_mounts(project: HostProject, services: Collection[str]) -> None:
    """Label what the services' containers mount of the project, before they start."""
    for entry in project.list_entries(services) if has_selinux() else ():
        if entry["State"] in STOPPED and is_confined(project.engine, entry):
            for mount in entry["Mounts"] or ():
                _label_mount(project, mount)


def _label_mount(project: HostProject, mount: Any) -> None:
    if mount["Type"] == "bind":
        label_project_path(project, mount["Source"], creates=True)
    elif mount["Type"] == "volume" and mount.get("Driver") == "local":
        volume = project.engine.get(f"/volumes/{mount['Name']}")
        if device := (volume["Options"] or {}).get("device"):
            label_project_path(project, device, creates=False)
        else:
            share_tree(volume["Mountpoint"])


def label_project_path(project: HostProject, path: str, *, creates: bool) -> None:
    """Label a path, unless it is the host's own: the host's programs may need the label that it has. If it
    ``creates``, a missing folder is made, as Docker is about to."""
    path = os.path.realpath(path)
    if is_within(path, os.path.realpath(f"{ROOT}/{project.name}")):
        if creates and not os.path.lexists(path):
            with contextlib.suppress(OSError):
                make_folders(path, 0o755)
        share_tree(path)


def share_tree(top: str) -> None:
    """Give the label of `:z` to a file, or to a folder and all in it, unless somebody has chosen another."""
    # The write only finds out whether the disk takes labels.
    if not is_unchosen(top) or not write_label(top, read_label(top)):
        return
    for folder, folders, files, parent in os.fwalk(top) if os.path.isdir(top) else ():
        # rsync and tar make folders, too, and the policy types some by their names.
        outer = folder[len(top) :].split("/")
        for name in (*folders, *files):
            if is_unchosen(path := f"/proc/self/fd/{parent}/{name}", (*outer, name)):
                write_label(path, SHARED_LABEL)
    # Last, so that the next start completes what is cut off.
    write_label(top, SHARED_LABEL)
