"""Brings shipped files up to date, and never destroys one that somebody else has written."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
from typing import TYPE_CHECKING

from overweave.agent.linux.files import READ_NO_LINK
from overweave.agent.model.data_keys import (
    PATH,
    parse_key,
)
from overweave.agent.model.mount_paths import get_relocated_paths, is_within, locate_mount
from overweave.agent.model.permissions import (
    DOCKER_GROUP,
    Circumstances,
    Permissions,
    Revision,
    read_permissions,
    revise_permissions,
    take_wanted,
)
from overweave.agent.model.placement import ROOT
from overweave.agent.model.shipping import (
    CONTROL,
    DELETE,
    FOLDER,
    LINK,
    NOT_SHIPPED,
    PERMIT,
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
from overweave.agent.project.base.exposed_files import ChangedFile, list_exposed
from overweave.agent.project.base.frames import NEED, NOTE, Failure, read_chunks, send_frame
from overweave.agent.project.base.host_project import HostProject, get_docker_group, run_program
from overweave.agent.project.base.labels import copy_label, make_folders
from overweave.agent.project.base.reserve import FULL, DiskFull, make_room
from overweave.agent.project.base.state import list_entries

from .file_actions import choose_actions, describe_circumstances, enter_parent, examine_file
from .origins import WRITTEN, choose_aside_name, has_own_data, is_of_earlier_release, read_signature
from .provenance import complete_provenance
from .saved_contents import ContentStore

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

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
    manifest: Manifest,
    files: Mapping[str, WantedFile],
    scopes: dict[str, str],
    actions: dict[str, str],
    writable: Collection[str] = (),
    replaced: Sequence[str] = (),
) -> None:
    """Fetch the files to be written from the tool, carry out the actions, and update ``manifest``. The last
    arguments are those of `choose_actions`."""
    writable = {*writable, *list_writable(scopes)}
    written, keeper = [path for path in actions if actions[path] in (WRITE, REPLACE)], _Keeper(scopes)
    send_frame(NEED, [path for path in written if has_content(files[path].signature)])
    for path, action in reversed(actions.items()):
        scope = list_scopes(path, scopes)[0]
        if action == DELETE:
            _delete_shipped(manifest, scope, path, CONTROL if scopes.get(path) == CONTROL else READ_ONLY)
        elif action == SET_ASIDE:
            with enter_parent(scope, path) as name:
                keeper.keep_file(name, path)
            del manifest[path]
        elif action in (RECORD, PERMIT) and path in files:
            given = describe_circumstances(path, scopes, writable, replaced)
            with contextlib.suppress(FileNotFoundError), enter_parent(scope, path) as name:
                manifest[path] = _revise_in_place(name, files[path], manifest.get(path), given, action)
        elif action == RECORD:
            del manifest[path]
    for path in written:
        scope = list_scopes(path, scopes)[0]
        make_folders(os.path.dirname(scope))
        with enter_parent(scope, path, creates=True) as name:
            given = describe_circumstances(path, scopes, writable, replaced)._replace(is_rewritten=True)
            permissions, entry, *_ = _revise_for_writing(name, files[path], manifest.get(path), given)
            new = _receive_file(name, path, files[path].signature, permissions)
            copy_label(name, new)
            with contextlib.suppress(OSError):
                os.rmdir(name)
            former, is_occupied = manifest.get(path, NOT_SHIPPED), os.path.lexists(name)
            if actions[path] == REPLACE and is_occupied:
                keeper.keep_file(name, path)
            if read_signature(name) not in ("", former.signature):
                _remove_path(new)  # A container has written there meanwhile.
                continue
            if files[path].signature == FOLDER:
                _remove_path(name)
            manifest[path] = entry._replace(
                signature=files[path].signature,
                stamp=os.lstat(new).st_mtime_ns,
                clone=files[path].clone,
                is_tracked=files[path].is_tracked,
                is_substitute=former.is_substitute or (is_occupied and not former.stamp),
            )
            os.replace(new, name)


def _revise_in_place(
    name: str, wanted: WantedFile, shipped: ShippedFile | None, given: Circumstances, action: str
) -> ShippedFile:
    """Return the entry of a file that has the user's content. With PERMIT, it also gets its permissions."""
    if shipped and shipped.matches(wanted):
        revision = revise_permissions(wanted, shipped, read_permissions(os.lstat(name)), given)
        revision = revision._replace(entry=revision.entry._replace(stamp=shipped.stamp))
    else:
        revision = take_wanted(wanted)
    if action == PERMIT:
        descriptor = os.open(name, READ_NO_LINK)
        try:
            _set_permissions(descriptor, revision.permissions)
        finally:
            os.close(descriptor)
    return revision.entry


def _revise_for_writing(
    name: str, wanted: WantedFile, shipped: ShippedFile | None, given: Circumstances
) -> Revision:
    """Return the permissions of a new content. It takes over those of a regular file that is in its place."""
    with contextlib.suppress(FileNotFoundError):
        if stat.S_ISREG((info := os.lstat(name)).st_mode) and has_content(wanted.signature):
            if shipped and has_content(shipped.signature):
                return revise_permissions(wanted, shipped, read_permissions(info), given)
            if not given.is_control:
                unknown = NOT_SHIPPED._replace(mode=stat.S_IMODE(info.st_mode))
                return revise_permissions(wanted, unknown, read_permissions(info), given)
    return take_wanted(wanted)


def _receive_file(name: str, path: str, signature: str, permissions: Permissions) -> str:
    """Make a file, link or folder beside its place, and return its name."""
    new = f"{os.path.dirname(name)}/{TEMPORARY}"
    make_room()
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
            _set_permissions(descriptor, permissions)
            os.close(descriptor)
        if read_signature(new) != signature:
            raise Failure(f"the source of {path} has changed during the run")
    except BaseException as e:
        _remove_path(new)
        if isinstance(e, OSError) and e.errno in FULL:
            raise DiskFull(path) from e
        raise
    return new


def _set_permissions(descriptor: int, permissions: Permissions) -> None:
    mode, owner, group = permissions
    # Nobody may read it meanwhile who could not before, and can't afterwards.
    os.fchmod(descriptor, mode & os.fstat(descriptor).st_mode)
    os.fchown(descriptor, owner, get_docker_group() if group == DOCKER_GROUP else group)
    os.fchmod(descriptor, mode)


def _remove_path(path: str) -> None:
    """Remove a file or an empty folder, if there is one."""
    for remove in (os.unlink, os.rmdir):
        with contextlib.suppress(OSError):
            remove(path)


def _delete_shipped(manifest: Manifest, scope: str, path: str, kind: str) -> None:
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
    kept = {*needed, *get_relocated_paths(project.record).values()}
    mounted = _list_mounted_paths(project)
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
    project: HostProject,
    rows: Mapping[str, FileRow],
    scopes: dict[str, str],
    named: NamedPaths,
    vacated: Sequence[str] = (),
) -> tuple[dict[str, str], int, int]:
    """Return the fields of the tool's `FileChanges`. For ``vacated``, see `delete_unused_files`."""
    files, writable = decode_wanted_files(rows), project.record["writable"]
    needed = [*scopes, *({*writable} - {*vacated})]
    unused = _list_unused(project, needed)
    removable = unused and _list_unused(project, [*needed, *_list_mounted(project)])
    actions = choose_actions(project.manifest, files, scopes, writable, digests=project.digests, **named)
    project.digests.save()
    # No other action brings the record up to date for a file that is missing on both sides.
    exposed = list_exposed(scopes, {*writable, *list_writable(scopes)}, ())
    actions = {**dict.fromkeys({*exposed} - {*files, *project.record["exposed"]}, RECORD), **actions}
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
    project.record["exposed"] = list_exposed(scopes, writable, users)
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
        apply_actions(project.manifest, files, scopes, actions, writable, named.get("replaced", ()))
        complete_provenance(project.manifest, files)
    finally:
        # After a power loss, an empty file would count as a container's.
        run_program("", "sync", "-f", *only)
        project.save_manifest()
    _keep_exposed_files(project)


def _keep_exposed_files(project: HostProject) -> None:
    """Save Compose's files before a container that mounts them starts. Some write to their .env at once."""
    # A later request of this run may bring some of them.
    with contextlib.suppress(ChangedFile):
        if contents := project.read_exposed_files():
            store = ContentStore(project)
            for content in contents.values():
                store.add_chunks([content])
            store.commit()


def delete_unused_files(
    project: HostProject, needed: Sequence[str], in_writable_mounts: bool = False, vacated: Sequence[str] = ()
) -> None:
    """Delete the shipped files outside the ``needed`` paths, such as the secrets of a service that has
    left. A path that was writable may have the last copy of a file, unless it is ``vacated``."""
    needed = needed if in_writable_mounts else [*needed, *({*project.record["writable"]} - {*vacated})]
    top = f"{ROOT}/{project.name}"
    for path in sorted(_list_unused(project, [*needed, *_list_mounted(project)]), reverse=True):
        if is_within(path, top):
            # What an earlier release has entered here is a Compose file or a secret, and in no mount.
            _delete_shipped(project.manifest, top, path, CONTROL)
    project.save_manifest()
