"""Removes a project's shipped files and releases, and then its records. None of this deletes data."""

from __future__ import annotations

import os

from overweave.agent.model.mount_paths import is_within
from overweave.agent.project.addresses.requests import forget_addresses
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.records import remove_records
from overweave.agent.project.base.state import get_label
from overweave.agent.project.files.file_actions import enter_parent
from overweave.agent.project.releases.retention import remove_own_tags, remove_releases

from .handover import locate_top
from .remains import find_strangers, list_own_files, spell_as_shipped


def remove_own_files(project: HostProject) -> None:
    """Remove the releases, and the files that are as they were shipped."""
    remove_releases(project)
    forget_addresses(project)
    top = locate_top(project)
    for path in list_own_files(project):
        with enter_parent(top, path) as name:
            os.unlink(name)
        del project.manifest[spell_as_shipped(project, path)]
    project.save_manifest()


def remove_project_folder(project: HostProject, must_go: bool) -> None:
    """Remove the project's folder if it has only folders. Beside a file, an empty one may be a database's."""
    top = locate_top(project)
    stranger = next(find_strangers(top, ()), "")
    if stranger and must_go:
        raise Failure(f"{stranger} was written after the plan, and stays", "", "run the same command again")
    if not stranger:
        run_program("", "find", top, "-xdev", "-type", "d", "-empty", "-delete")


def forget_project(project: HostProject) -> None:
    """Remove a project's last traces: our tags, the volumes that lead into its folder, and its records."""
    remove_own_tags(project)
    # Such a volume has no data of its own, and Compose would take it with its former folder.
    for name, folder in project.bound_volumes.items():
        is_own = get_label(project.engine.get(f"/volumes/{name}"), "project") == project.name
        if is_own and is_within(folder, locate_top(project)):
            run_program(f"the volume {name} can't be removed", "docker", "volume", "rm", name)
    remove_records(project)
