"""Tells the tool what a host has of its projects."""

from __future__ import annotations

import copy
import os
from typing import Any

from overweave.agent.model.placement import LEFT, is_anonymous, locate_mount
from overweave.agent.model.shipping import WRITABLE

from .images import find_image_id
from .places import ANONYMOUS_NAME, inspect_data, list_data_keys, observe_data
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
    data: dict[str, str],
    expected: list[str],
    images: list[str],
    local: dict[str, str],
) -> object:
    """Return the fields of the tool's `HostState`.

    - ``mounts``: by service and target, the key of what is to be mounted; "" for an anonymous volume.
    - ``borrowers``: the services that also have the mounts of another, by `volumes_from`.
    - ``data``: the kind of scope for each key in the user's files.
    - ``expected``: the keys whose services the user places here.
    - ``local``: the signatures of the user's mounted files, by their paths in the project.
    """
    record, entries = project.record, list_entries(project.engine, project.name)
    record["folder"] = record["folder"] or folder
    before = copy.deepcopy(record)
    if any(key.startswith("path:~") for targets in mounts.values() for key in targets.values()):
        record["pins"].setdefault("~", get_login_home())
    conflicts = []
    for entry in (entry for entry in entries if get_label(entry, "service") in mounts):
        service = get_label(entry, "service")
        if get_label(entry, "project.working_dir") == record["folder"] or service in record["started"]:
            continue
        for mount in entry["Mounts"] or ():
            key = mounts[service].get(mount["Destination"], "")
            is_borrowed = service in borrowers and mount["Destination"] not in mounts[service]
            if is_borrowed or ANONYMOUS_NAME.fullmatch(mount.get("Name", "")):
                continue
            if not _adopt_mount(project, key, mount):
                conflicts.append((service, mount.get("Name") or mount["Source"], mount["Destination"]))
    signatures = {locate_mount(record, path): signature for path, signature in local.items()}
    states = {
        key: inspect_data(
            project,
            key,
            data.get(key, WRITABLE),
            signatures if key in data else None,
            # That reads the folders of the whole copy.
            checks_seal=record["data"].get(key) != LEFT or key in expected or is_anonymous(key),
        )
        for key in sorted({*data, *list_data_keys(project)})
    }
    placed = [name for name, hosts in record["placement"]["services"].items() if record["host"] in hosts]
    own = (
        key for key in states if key in record["data"] or (is_anonymous(key) and key.split(":")[1] in placed)
    )
    observe_data(project, [key for key in own if not states[key]["loss"]])
    images = [*images, *(tag for _, tag in record["kept_images"].values())]
    return {
        "record": record,
        "containers": [describe_container(project.engine, entry) for entry in entries],
        "data": states,
        "images": {image: find_image_id(project, image) for image in images},
        "named_images": {get_label(entry, "service"): _read_image_name(project, entry) for entry in entries},
        "conflicts": conflicts,
        "machine": os.uname().machine,
        "has_new_facts": record != before,
        "has_files": bool(project.manifest),
    }


def _read_image_name(project: HostProject, entry: Any) -> str:
    """Return the name by which a container got its image. The list has an ID once that tag has moved."""
    if not entry["Image"].startswith("sha256:"):
        return str(entry["Image"])
    container = project.engine.get(f"/containers/{entry['Id']}/json")
    return str(container["Config"]["Image"]) if container else ""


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
