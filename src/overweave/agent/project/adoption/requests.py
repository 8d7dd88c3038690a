"""Describes the containers that plain Compose has started, and keeps the files that they run with.

Compose never runs on the files of their folder, which a container may have written.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.linux.files import open_regular_file, read_start
from overweave.agent.model.mount_paths import locate_mount
from overweave.agent.model.placement import RecordFields
from overweave.agent.model.shipping import SPECIAL, FileRow, SavedFile, has_content, list_scopes
from overweave.agent.project.addresses.requests import list_fleet_networks
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, list_entries, read_saved_endpoints
from overweave.agent.project.containers.container_files import Unreadable, read_container_files
from overweave.agent.project.files.file_actions import enter_parent
from overweave.agent.project.files.origins import read_signature
from overweave.agent.project.files.saved_contents import ContentStore
from overweave.agent.project.files.scratch import receive_scratch_files
from overweave.agent.project.images.identity import inspect_container_image
from overweave.agent.project.releases.snapshots import digest_mounted_files, write_snapshot
from overweave.agent.project.services.starts import ask_for_recreations

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

MAX_TEXT_BYTES = 1 << 20


class FoundContainer(TypedDict):
    """A container as the engine inspects it.

    - ``defaults``: the ``Config`` of its image.
    - ``volumes``: the engine's description of each one that it mounts, by name.
    - ``fleet_networks``: those of its host that span the hosts.
    - ``macs``: by network, the MAC addresses that it has asked for. The API shows the chosen ones alike.
    - ``copied``: by target, the secrets and configs that Compose has copied into it, or whose files are gone.
    """

    inspected: dict[str, Any]
    defaults: dict[str, Any]
    volumes: dict[str, Any]
    fleet_networks: list[str]
    macs: dict[str, str]
    copied: dict[str, str]


class HostFile(TypedDict):
    """A file of the host. It ``is_exposed`` if a container of the project can write to it."""

    text: str
    mode: int
    is_exposed: bool


def inspect_containers(
    project: HostProject, targets: Mapping[str, Sequence[str]]
) -> dict[str, FoundContainer]:
    """Return one container of each service, if possible one that runs. ``targets`` has the paths at which
    each service may have secrets and configs."""
    found: dict[str, FoundContainer] = {}
    for entry in sorted(project.list_entries(targets), key=lambda entry: entry["State"] != "running"):
        service = get_label(entry, "service")
        if service in found or not (inspected := project.engine.get(f"/containers/{entry['Id']}/json")):
            continue
        image_id, mounts = inspect_container_image(project, entry).id, inspected["Mounts"] or ()
        image = project.engine.get(f"/images/{image_id}/json") if image_id else {}
        names = (mount["Name"] for mount in mounts if mount["Type"] == "volume")
        unmounted = {*targets[service]} - {m["Destination"] for m in mounts if os.path.exists(m["Source"])}
        found[service] = FoundContainer(
            inspected=inspected,
            defaults=image.get("Config") or {},
            volumes={name: project.engine.get(f"/volumes/{name}") or {} for name in names},
            fleet_networks=[*list_fleet_networks(project)],
            macs=_list_asked_macs(inspected),
            copied={path: text for path in unmounted for text in _read_copied_file(inspected, path)},
        )
    return found


class GivenValues(TypedDict):
    """A container's ``variables``, and the paths at which it has ``other_files`` than it is to get."""

    variables: dict[str, str]
    other_files: list[str]


def read_given_values(
    project: HostProject, files: Mapping[str, Mapping[str, tuple[str, str]]]
) -> dict[str, GivenValues]:
    """Return what one container of each service has. ``files`` has, by service and target, the source that it
    is to get, and the SHA-256 of that, or "" for a file that the host has already."""
    found = {}
    for entry in project.list_entries(files):
        if not (container := project.engine.get(f"/containers/{entry['Id']}/json")):
            continue
        service, other_files = get_label(entry, "service"), []
        for target, (source, signature) in files[service].items():
            present = hashlib.sha256("".join(_read_copied_file(container, target)).encode()).hexdigest()
            if present != (signature or _digest_host_file(locate_mount(project.record, source))):
                other_files.append(target)
        variables = dict(word.partition("=")[::2] for word in container["Config"]["Env"] or ())
        found[service] = GivenValues(variables=variables, other_files=other_files)
    return found


def _digest_host_file(path: str) -> str:
    """Return the SHA-256 of a small file; "" if it is none."""
    with contextlib.suppress(OSError), open_regular_file(os.path.realpath(path)) as file:
        if file is not None:
            return hashlib.sha256(read_start(file, MAX_TEXT_BYTES)).hexdigest()
    return ""


def _list_asked_macs(container: Any) -> dict[str, str]:
    """Return the MAC addresses of a container's definition. Before Docker 25, only ``Config`` has one."""
    if container["State"]["Status"] == "created":
        endpoints, field = container["NetworkSettings"]["Networks"], "MacAddress"
    else:
        endpoints, field = read_saved_endpoints(container), "DesiredMacAddress"
    return {name: endpoint[field] for name, endpoint in endpoints.items() if endpoint.get(field)}


def _read_copied_file(container: Any, path: str) -> list[str]:
    with contextlib.suppress(Unreadable):
        return read_container_files(container, [path])[:1]
    return []


def _list_writable_mounts(project: HostProject) -> set[str]:
    mounts = (m for entry in list_entries(project.engine, project.name) for m in entry["Mounts"] or ())
    return {
        os.path.realpath(project.bound_volumes.get(mount.get("Name", ""), mount["Source"]))
        for mount in mounts
        if mount["RW"] and mount["Source"]
    }


def read_host_files(project: HostProject, paths: Sequence[str]) -> dict[str, HostFile]:
    """Return those of the paths that are small, regular files. No link that a container could have made is
    followed."""
    writable, files = _list_writable_mounts(project), {}
    for path in paths:
        with contextlib.suppress(OSError):
            real = _follow_trusted_links(os.path.expanduser(path), writable)
            scopes = list_scopes(real, writable)
            with enter_parent(scopes[0] if scopes else real, real) as name, open_regular_file(name) as file:
                if file is not None and (info := os.fstat(file)).st_size <= MAX_TEXT_BYTES:
                    text = read_start(file, MAX_TEXT_BYTES).decode(errors="surrogateescape")
                    files[path] = HostFile(text=text, mode=info.st_mode & 0o777, is_exposed=bool(scopes))
    return files


def _follow_trusted_links(path: str, writable: set[str]) -> str:
    """Return a path without the links that lie outside the ``writable`` folders."""
    real = "/"
    for part in os.path.normpath(path).split("/"):
        is_trusted = not list_scopes(real, writable)
        real = os.path.join(real, part)
        if is_trusted and os.path.islink(real):
            os.stat(real)  # Raises for a loop.
            real = _follow_trusted_links(os.path.join(os.path.dirname(real), os.readlink(real)), writable)
    return os.path.normpath(real)


def foresee_recreations(
    project: HostProject,
    rows: Mapping[str, FileRow],
    scopes: dict[str, str],
    top: str,
    folder: str,
    services: Sequence[str],
    no_deps: bool,
) -> list[str] | None:
    """Return those of the services that Compose would recreate with these files; None if it can't say. The
    files lie below the new folder ``top`` meanwhile."""
    with receive_scratch_files(rows, scopes, top):
        recreated = ask_for_recreations(project, ("docker", "compose"), folder, services, no_deps=no_deps)
    return None if recreated is None else sorted(recreated)


def save_adopted_files(
    project: HostProject,
    paths: RecordFields,
    number: int,
    services: Sequence[str],
    generated: Mapping[str, tuple[str, int]],
    mounted: Mapping[str, Mapping[str, str]],
) -> dict[str, str]:
    """Save a snapshot of services that we have not started, and return `Version.files` of each.

    ``generated`` has the text and the mode of their Compose files. ``mounted`` has, by each mounted path of
    the project, the signatures of the files below it that `up` may come to change: those that equal the
    user's, and with "" those that it is told to replace. All others stay the host's own.
    """
    project.set_fields(paths)
    project.save_record()
    store, files, signatures = ContentStore(project), {}, {}
    for source, tree in mounted.items():
        top = locate_mount(project.record, source)
        for name, signature in tree.items():
            path = os.path.normpath(f"{top}/{name}")
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                if saved := _save_file(store, top, path, signature):
                    files[os.path.normpath(f"{source}/{name}")] = saved
                    signatures[path] = saved.signature
    for name, (text, mode) in generated.items():
        files[name] = SavedFile(store.add_chunks([text.encode(errors="surrogateescape")]), mode, 0, 0)
    store.commit()
    write_snapshot(project, number, dict.fromkeys(services, ()), files)
    return {name: digest_mounted_files(project, name, signatures) for name in services}


def _save_file(store: ContentStore, top: str, path: str, wanted: str) -> SavedFile | None:
    with enter_parent(top, path) as name:
        info, signature = os.lstat(name), read_signature(name)
        if signature == SPECIAL or wanted not in ("", signature):
            return None
        if has_content(signature) and signature not in store:
            try:
                signature = store.add_file(name)
            except OSError as e:
                raise Failure(f"{path} can't be kept for a rollback: {e.strerror}") from e
    return SavedFile(signature, stat.S_IMODE(info.st_mode), info.st_uid, info.st_gid)
