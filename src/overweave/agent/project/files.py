"""Brings shipped files up to date, and never destroys one that somebody else has written."""

from __future__ import annotations

import contextlib
import os
import shutil
from typing import TYPE_CHECKING

from overweave.agent.model.data_keys import (
    PATH,
    parse_key,
)
from overweave.agent.model.placement import ROOT, is_within, locate_mount
from overweave.agent.model.shipping import (
    CONTROL,
    DELETE,
    FOLDER,
    LINK,
    NOT_SHIPPED,
    READ_ONLY,
    RECORD,
    REPLACE,
    SET_ASIDE,
    WRITE,
    FileRow,
    Manifest,
    NamedPaths,
    ShippedFile,
    WantedFile,
    decode_wanted_files,
    find_affected,
    has_content,
    list_scopes,
    list_writable,
)

from .file_actions import choose_actions, enter_parent, examine_file
from .frames import NEED, NOTE, Failure, read_chunks, send_frame
from .origins import WRITTEN, choose_aside_name, has_own_data, is_of_earlier_release, read_signature
from .project import HostProject, get_docker_group, run_program
from .state import list_entries

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

TEMPORARY = ".overweave-new"


class _Keeper:
    """Moves files to one new folder beside their scope, where no container sees them."""

    def __init__(self, scopes: dict[str, str]) -> None:
        self._scopes = scopes
        self._asides: dict[str, str] = {}

    def keep_file(self, name: str, path: str) -> None:
        scope = path if self._scopes.get(path) == CONTROL else list_scopes(path, self._scopes)[0]
        if scope not in self._asides:
            self._asides[scope] = choose_aside_name(scope)
            send_frame(NOTE, f"warning: what this host had of {scope} is kept as {self._asides[scope]}")
            if path != scope:
                os.mkdir(self._asides[scope], 0o700)
        target = self._asides[scope] + path[len(scope) :]
        os.makedirs(os.path.dirname(target), exist_ok=True)
        shutil.move(name, target)


def apply_actions(
    manifest: Manifest, files: Mapping[str, WantedFile], scopes: dict[str, str], actions: dict[str, str]
) -> None:
    """Fetch the files to be written from the tool, carry out the actions, and update ``manifest``."""
    written, keeper = [path for path in actions if actions[path] in (WRITE, REPLACE)], _Keeper(scopes)
    send_frame(NEED, [path for path in written if has_content(files[path].signature)])
    for path, action in reversed(actions.items()):
        scope = list_scopes(path, scopes)[0]
        if action == DELETE:
            _delete_shipped(manifest, scope, path)
        elif action == SET_ASIDE:
            with enter_parent(scope, path) as name:
                keeper.keep_file(name, path)
            del manifest[path]
        elif action == RECORD and path in files:
            manifest[path] = ShippedFile(files[path].signature, files[path].mode, 0)
        elif action == RECORD:
            del manifest[path]
    for path in written:
        scope = list_scopes(path, scopes)[0]
        os.makedirs(os.path.dirname(scope), exist_ok=True)
        with enter_parent(scope, path, creates=True) as name:
            new = _receive_file(name, path, files[path], is_control=scopes.get(path) == CONTROL)
            with contextlib.suppress(OSError):
                os.rmdir(name)
            if actions[path] == REPLACE and os.path.lexists(name):
                keeper.keep_file(name, path)
            if read_signature(name) not in ("", manifest.get(path, NOT_SHIPPED).signature):
                _remove_path(new)  # A container has written there meanwhile.
                continue
            if files[path].signature == FOLDER:
                _remove_path(name)
            manifest[path] = ShippedFile(files[path].signature, files[path].mode, os.lstat(new).st_mtime_ns)
            os.replace(new, name)


def _receive_file(name: str, path: str, wanted: WantedFile, *, is_control: bool) -> str:
    """Make a file, link or folder beside its place, and return its name."""
    signature, mode, owner, group = wanted
    if not is_control:
        with contextlib.suppress(FileNotFoundError):
            # A container may have taken the file over.
            owner, group = (info := os.lstat(name)).st_uid, info.st_gid
    new = f"{os.path.dirname(name)}/{TEMPORARY}"
    _remove_path(new)
    try:
        if signature.startswith(LINK):
            os.symlink(signature[len(LINK) :], new)
        else:
            if signature == FOLDER:
                os.mkdir(new)
            flags = os.O_DIRECTORY if signature == FOLDER else os.O_WRONLY | os.O_CREAT | os.O_EXCL
            descriptor = os.open(new, flags | os.O_NOFOLLOW, 0o600)
            if signature != FOLDER:
                with open(descriptor, "wb", closefd=False) as file:
                    file.writelines(read_chunks())
            os.fchown(descriptor, owner, get_docker_group() if group is None else group)
            os.fchmod(descriptor, mode)
            os.close(descriptor)
        if read_signature(new) != signature:
            raise Failure(f"the source of {path} has changed during the run")
    except BaseException:
        _remove_path(new)
        raise
    return new


def _remove_path(path: str) -> None:
    """Remove a file or an empty folder, if there is one."""
    for remove in (os.unlink, os.rmdir):
        with contextlib.suppress(OSError):
            remove(path)


def _delete_shipped(manifest: Manifest, scope: str, path: str, kind: str = READ_ONLY) -> None:
    """Take a file out of the manifest, and delete it if `up` has written it."""
    found = examine_file(scope, path, manifest.pop(path), kind)
    if found.origin == WRITTEN or found.signature == FOLDER:
        with enter_parent(scope, path) as name:
            _remove_path(name)


def _list_mounted_paths(project: HostProject) -> set[str]:
    record = project.record
    return {locate_mount(record, key.path) for key in map(parse_key, record["data"]) if key.kind == PATH}


def _list_unused(project: HostProject, needed: Iterable[str]) -> list[str]:
    """Return the shipped files that are neither in a ``needed`` path, nor in an adopted folder, nor beside
    data."""
    kept, mounted = {*needed, *project.record["pins"].values()}, _list_mounted_paths(project)
    kept.update([path for path in mounted - kept if has_own_data(path, project.manifest)])
    tops = tuple(f"{top}/" for top in kept)
    return [
        path
        for path, entry in project.manifest.items()
        if path not in kept
        and not path.startswith(tops)
        and not (is_of_earlier_release(entry) and list_scopes(path, mounted))
    ]


def _list_mounted(project: HostProject) -> list[str]:
    entries = list_entries(project.engine, project.name)
    return [
        mount["Source"] for entry in entries for mount in entry["Mounts"] or () if mount["Type"] == "bind"
    ]


def compare_files(
    project: HostProject, rows: Mapping[str, FileRow], scopes: dict[str, str], named: NamedPaths
) -> tuple[dict[str, str], int, int]:
    """Return the fields of the tool's `FileChanges`."""
    files, writable = decode_wanted_files(rows), project.record["writable"]
    unused = _list_unused(project, [*scopes, *writable])
    removable = unused and _list_unused(project, [*scopes, *writable, *_list_mounted(project)])
    actions = choose_actions(project.manifest, files, scopes, writable, digests=project.digests, **named)
    project.digests.save()
    return actions, len(unused), len(removable)


def copy_files(
    project: HostProject,
    rows: Mapping[str, FileRow],
    scopes: dict[str, str],
    only: Sequence[str],
    users: dict[str, list[str]],
    named: NamedPaths,
) -> None:
    """Update the files of the scopes in ``only``. ``users`` has the services that mount each scope."""
    files = decode_wanted_files(rows)
    project.record["writable"] = writable = sorted({*project.record["writable"], *list_writable(scopes)})
    actions = {
        path: action
        for path, action in choose_actions(
            project.manifest, files, scopes, writable, digests=project.digests, **named
        ).items()
        if (
            path in only
            if scopes.get(path) == CONTROL
            else list_scopes(path, only) or any(is_within(scope, path) for scope in only)
        )
    }
    project.record["outdated"] = sorted({*project.record["outdated"], *find_affected(actions, scopes, users)})
    project.save_record()
    try:
        apply_actions(project.manifest, files, scopes, actions)
    finally:
        # After a power loss, an empty file would count as a container's.
        run_program("", "sync", "-f", *only)
        project.save_manifest()


def delete_unused_files(
    project: HostProject, needed: Sequence[str], in_writable_mounts: bool = False
) -> None:
    """Delete the shipped files outside the ``needed`` paths, such as the secrets of a service that has
    left."""
    needed = needed if in_writable_mounts else [*needed, *project.record["writable"]]
    top = f"{ROOT}/{project.name}"
    for path in sorted(_list_unused(project, [*needed, *_list_mounted(project)]), reverse=True):
        if is_within(path, top):
            # What an earlier release has entered here is a Compose file or a secret, and in no mount.
            _delete_shipped(project.manifest, top, path, CONTROL)
    project.save_manifest()
