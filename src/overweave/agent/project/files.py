"""Brings shipped files up to date, and never replaces or deletes one that somebody else has written.

Containers may have put links below a scope, so no link is followed there.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.placement import ROOT, is_within, locate_mount
from overweave.agent.model.shipping import (
    ABSENT,
    CONTROL,
    DATABASE,
    DELETE,
    FOLDER,
    KEEP,
    LINK,
    READ_ONLY,
    RECORD,
    SPECIAL,
    WRITE,
    find_affected,
    list_scopes,
)

from .frames import CHUNK_BYTES, NEED, NOTE, Failure, read_chunks, send_frame
from .project import HostProject, get_docker_group, run_program
from .state import list_entries

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator

TEMPORARY = ".overweave-new"


def read_signature(path: str) -> str:
    """Return what is at a path; "" for nothing."""
    try:
        mode = os.lstat(path).st_mode
    except FileNotFoundError:
        return ""
    if not stat.S_ISREG(mode):
        return FOLDER if stat.S_ISDIR(mode) else LINK + os.readlink(path) if stat.S_ISLNK(mode) else SPECIAL
    digest = hashlib.sha256()
    with open(os.open(path, os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            digest.update(chunk)
    return digest.hexdigest()


def walk_paths(top: str) -> Iterator[str]:
    """Yield a path and all below it, in a fixed order."""
    yield top
    for folder, folders, files in os.walk(top):
        folders.sort()
        yield from (f"{folder}/{name}" for name in sorted(folders + files))


def has_own_data(top: str, manifest: dict[str, Any], known: Container[str] = ()) -> bool:
    """Return whether a path holds a file that was not shipped. ``known`` are the signatures of local
    files."""
    for path in walk_paths(top):
        if os.path.isfile(path) and os.path.basename(path) != TEMPORARY:
            if path not in manifest and (not known or os.path.getsize(path) > 64 << 20):
                return True
            if (signature := read_signature(path)) not in known and [signature] != manifest.get(path, [])[:1]:
                return True
    return False


@contextlib.contextmanager
def _enter_parent(scope: str, path: str, *, creates: bool = False) -> Iterator[str]:
    """Yield a name for ``path`` that no link can redirect. Raises `NotADirectoryError` at a link."""
    base = os.path.dirname(scope)
    *folders, name = path[len(base) :].strip("/").split("/")
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, parent := os.open(base, os.O_DIRECTORY))
        for folder in folders:
            if creates:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(folder, dir_fd=parent)
            stack.callback(os.close, parent := os.open(folder, os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent))
        yield f"/proc/self/fd/{parent}/{name}"


def _read_below(scope: str, path: str) -> str:
    try:
        with _enter_parent(scope, path) as name:
            return read_signature(name)
    except FileNotFoundError:
        return ""
    except NotADirectoryError:
        return SPECIAL


def choose_actions(manifest: dict[str, Any], files: dict[str, Any], scopes: dict[str, str]) -> dict[str, str]:
    """Return what to do for each path in the scopes that differs from the wanted files."""
    frozen = {
        path
        for path, kind in scopes.items()
        if kind == ABSENT or (kind == DATABASE and has_own_data(path, manifest))
    }
    actions = {}
    for path in sorted({*files, *manifest}):
        if not (around := list_scopes(path, scopes)):
            continue
        wanted, shipped, kind = files.get(path, [""])[:2], manifest.get(path, [""]), scopes[around[-1]]
        if around[-1] in frozen:
            actions[path] = KEEP if wanted[0] not in ("", FOLDER) and wanted != shipped else ""
            continue
        found = _read_below(around[0], path)
        if found == wanted[0]:
            has_other_mode = found == shipped[0] != FOLDER
            actions[path] = "" if wanted == shipped else WRITE if has_other_mode else RECORD
        elif not wanted[0]:
            actions[path] = DELETE if found == shipped[0] else RECORD
        elif kind == CONTROL or found == shipped[0] != FOLDER:
            actions[path] = WRITE
        elif found == FOLDER and not os.listdir(path):
            actions[path] = WRITE  # Docker makes one for a file that is missing.
        elif found:
            actions[path] = KEEP if wanted != shipped or kind == READ_ONLY else ""
        else:
            was_deleted = wanted == shipped and kind != READ_ONLY and os.path.lexists(around[-1])
            actions[path] = "" if was_deleted and wanted[0] != FOLDER else WRITE
    return {path: action for path, action in actions.items() if action}


def apply_actions(
    manifest: dict[str, Any], files: dict[str, Any], scopes: dict[str, str], actions: dict[str, str]
) -> None:
    """Fetch the files to be written from the tool, carry out the actions, and update ``manifest``."""
    written = [path for path, action in actions.items() if action == WRITE]
    send_frame(NEED, [path for path in written if not files[path][0].startswith((FOLDER, LINK))])
    for path in written:
        scope = list_scopes(path, scopes)[0]
        os.makedirs(os.path.dirname(scope), exist_ok=True)
        with _enter_parent(scope, path, creates=True) as name:
            if _write_file(
                name, path, files[path], manifest.get(path, [""])[0], is_control=scopes.get(path) == CONTROL
            ):
                manifest[path] = files[path][:2]
    for path, action in reversed(actions.items()):
        if action == DELETE:
            _delete_shipped(manifest, list_scopes(path, scopes)[0], path)
        elif action == RECORD and path in files:
            manifest[path] = files[path][:2]
        elif action == RECORD:
            del manifest[path]


def _write_file(name: str, path: str, wanted: list[Any], shipped: str, *, is_control: bool) -> bool:
    """Put a file, link or folder in place, unless a container has written there meanwhile."""
    signature, mode, owner, group = wanted
    with contextlib.suppress(FileNotFoundError):
        # A container may have taken the file over.
        owner, group = (owner, group) if is_control else os.lstat(name)[stat.ST_UID : stat.ST_GID + 1]
    new = f"{os.path.dirname(name)}/{TEMPORARY}"
    _remove_path(new)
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
    with contextlib.suppress(OSError):
        os.rmdir(name)
    if read_signature(name) not in ("", shipped):
        if not is_control:
            _remove_path(new)
            return False
        send_frame(
            NOTE, f"warning: {path} was changed here, and is kept as {os.path.basename(set_aside(name))}"
        )
    if signature == FOLDER:
        _remove_path(name)
    os.replace(new, name)
    return True


def set_aside(path: str) -> str:
    """Rename a path, and return its new name."""
    aside = f"{path}.before-{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    os.rename(path, aside)
    return aside


def _remove_path(path: str) -> None:
    """Remove a file or an empty folder, if there is one."""
    for remove in (os.unlink, os.rmdir):
        with contextlib.suppress(OSError):
            remove(path)


def _delete_shipped(manifest: dict[str, Any], scope: str, path: str) -> None:
    signature = manifest.pop(path)[0]
    with contextlib.suppress(FileNotFoundError, NotADirectoryError), _enter_parent(scope, path) as name:
        if read_signature(name) == signature:
            _remove_path(name)


def _list_unused(project: HostProject, needed: Iterable[str]) -> list[str]:
    """Return the shipped files that are neither needed, nor in an adopted folder, nor beside data."""
    record = project.record
    data = (locate_mount(record, key[5:]) for key in record["data"] if key.startswith("path:"))
    kept = {*needed, *record["pins"].values()}
    kept.update([path for path in data if path not in kept and has_own_data(path, project.manifest)])
    return [path for path in project.manifest if not list_scopes(path, kept)]


def _list_mounted(project: HostProject) -> list[str]:
    entries = list_entries(project.engine, project.name)
    return [
        mount["Source"] for entry in entries for mount in entry["Mounts"] or () if mount["Type"] == "bind"
    ]


def compare_files(project: HostProject, files: dict[str, Any], scopes: dict[str, str]) -> object:
    """Return the fields of the tool's `FileChanges`."""
    unused, removable = (_list_unused(project, [*scopes, *more]) for more in ((), _list_mounted(project)))
    return choose_actions(project.manifest, files, scopes), len(unused), len(removable)


def copy_files(
    project: HostProject,
    files: dict[str, Any],
    scopes: dict[str, str],
    only: list[str],
    users: dict[str, list[str]],
) -> None:
    """Update the files of the scopes in ``only``. ``users`` has the services that mount each scope."""
    actions = {
        path: action
        for path, action in choose_actions(project.manifest, files, scopes).items()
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


def delete_unused_files(project: HostProject, needed: list[str]) -> None:
    """Delete the shipped files outside the ``needed`` paths, such as the secrets of a service that has
    left."""
    top = f"{ROOT}/{project.name}"
    for path in sorted(_list_unused(project, [*needed, *_list_mounted(project)]), reverse=True):
        if is_within(path, top):
            _delete_shipped(project.manifest, top, path)
    project.save_manifest()
