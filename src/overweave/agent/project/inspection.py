"""Tells the tool what a host has of its projects."""

from __future__ import annotations

import os
import re
from typing import Any

from overweave.agent.model.placement import locate_mount

from .data import inspect_data
from .images import find_image_id
from .project import HostProject, get_login_home
from .state import describe_container, get_label, list_entries, read_records


def survey_projects(project: HostProject) -> object:
    """Return the records and the containers of all projects."""
    return read_records(), [
        describe_container(project.engine, entry) for entry in list_entries(project.engine)
    ]


def inspect_project(
    project: HostProject,
    folder: str,
    mounts: dict[str, dict[str, str]],
    borrowers: list[str],
    data: list[str],
    images: list[str],
    known: list[str],
) -> object:
    """Return the fields of the tool's `HostState`.

    ``mounts`` has, by service and target, the key of what is to be mounted; "" for an anonymous volume.
    The ``borrowers`` also have the mounts of another service, by `volumes_from`.
    """
    record, entries = project.record, list_entries(project.engine, project.name)
    record["folder"] = record["folder"] or folder
    pins = dict(record["pins"])
    keys, conflicts = {*data, *(key for key in record["data"] if key.startswith("anonymous:"))}, []
    if any(key.startswith("path:~") for targets in mounts.values() for key in targets.values()):
        record["pins"].setdefault("~", get_login_home())
    for entry in (entry for entry in entries if get_label(entry, "service") in mounts):
        service = get_label(entry, "service")
        is_adopted = (
            get_label(entry, "project.working_dir") != record["folder"] and service not in record["started"]
        )
        for mount in entry["Mounts"] or ():
            key = mounts[service].get(mount["Destination"], "")
            if service in borrowers and mount["Destination"] not in mounts[service]:
                continue
            if not key and re.fullmatch("[0-9a-f]{64}", mount.get("Name", "")):
                keys.add(f"anonymous:{service}:{mount['Destination']}")
            elif is_adopted and not _adopt_mount(project, key, mount):
                conflicts.append((service, mount.get("Name") or mount["Source"], mount["Destination"]))
    signatures = set(known)
    return {
        "record": record,
        "containers": [describe_container(project.engine, entry) for entry in entries],
        "data": {key: inspect_data(project, key, signatures) for key in sorted(keys)},
        "images": {image: find_image_id(project, image) for image in images},
        "conflicts": conflicts,
        "machine": os.uname().machine,
        "has_new_pins": record["pins"] != pins,
        "has_files": bool(project.manifest),
    }


def _adopt_mount(project: HostProject, key: str, mount: Any) -> bool:
    """Keep the path that a container from another folder has mounted. Return False if it would lose data."""
    kind, _, source = key.partition(":")
    if mount["Type"] == "volume":
        return source == mount["Name"] or not mount["RW"]
    if mount["Type"] != "bind":
        return True
    if (
        kind == "path"
        and not source.startswith("/")
        and locate_mount(project.record, source) != mount["Source"]
        and key not in project.record["data"]
    ):
        project.record["pins"].setdefault(source, mount["Source"])
    return not mount["RW"] or (
        kind == "path"
        and os.path.realpath(locate_mount(project.record, source)) == os.path.realpath(mount["Source"])
    )
