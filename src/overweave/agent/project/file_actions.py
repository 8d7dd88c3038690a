"""Decides what happens to each shipped file. docs/data.md has the same table.

Containers may have put links below a scope, so no link is followed there.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.placement import is_within
from overweave.agent.model.shipping import (
    ABSENT,
    CONTROL,
    DATABASE,
    DELETE,
    FOLDER,
    KEEP,
    LEFT_OVER,
    READ_ONLY,
    RECORD,
    REPLACE,
    SET_ASIDE,
    SPECIAL,
    WRITE,
    list_scopes,
    list_writable,
)

from .origins import (
    THEIRS,
    WRITTEN,
    find_origin,
    has_own_data,
    is_of_earlier_release,
    is_unchanged,
    read_signature,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from overweave.agent.model.file_stamps import DigestCache


class File(NamedTuple):
    """A path that the user has or had. ``wanted`` and ``recorded`` are a signature and a mode, or [""]."""

    kind: str
    wanted: list[Any]
    recorded: list[Any]
    found: str
    origin: str


@contextlib.contextmanager
def enter_parent(scope: str, path: str, *, creates: bool = False) -> Iterator[str]:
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


def examine_file(
    scope: str, path: str, entry: list[Any], kind: str, digests: DigestCache | None = None
) -> tuple[str, str]:
    """Return the signature and the origin of what is at a path."""
    try:
        with enter_parent(scope, path) as name:
            found = read_signature(name, digests)
            if kind == CONTROL and found == entry[0] and is_of_earlier_release(entry):
                return found, WRITTEN
            return found, find_origin(name, path, found, entry, kind) if found else THEIRS
    except FileNotFoundError:
        return "", THEIRS
    except NotADirectoryError:
        return SPECIAL, THEIRS


def choose_actions(
    manifest: dict[str, Any],
    files: dict[str, Any],
    scopes: dict[str, str],
    writable: Collection[str] = (),
    replaced: Sequence[str] = (),
    deleted: Sequence[str] = (),
    digests: DigestCache | None = None,
) -> dict[str, str]:
    """Return what to do for each path in the scopes that differs from the wanted files.

    The paths in ``writable`` were mounted so in earlier runs. The user has named those in ``replaced`` and
    ``deleted``.
    """
    writable = {*writable, *list_writable(scopes)}
    frozen = {
        path
        for path, kind in scopes.items()
        if kind == ABSENT or (kind == DATABASE and has_own_data(path, manifest, kind))
    }
    actions: dict[str, str] = {}
    new_folders: set[str] = set()  # Those that take the place of a file.
    for path in sorted({*files, *manifest}):
        entry, wanted = manifest.get(path, [""]), files.get(path, [""])[:2]
        is_settled = (
            digests and not new_folders and wanted == entry[:2] and is_unchanged(path, entry, digests)
        )
        if is_settled or not (around := list_scopes(path, scopes)):
            continue
        kind = scopes[around[-1]]
        is_named = any(is_within(path, top) for top in (replaced if wanted[0] else deleted))
        if around[-1] in frozen and wanted[0] and not is_named:
            actions[path] = KEEP if wanted[0] != FOLDER and wanted != entry[:2] else ""
            continue
        if wanted[0] and list_scopes(path, new_folders):
            actions[path] = WRITE
            continue
        file = File(kind, wanted, entry[:2], *examine_file(around[0], path, entry, kind, digests))
        if not wanted[0]:
            actions[path] = _choose_for_unwanted_file(file, is_named, bool(list_scopes(path, writable)))
        elif not file.found:
            actions[path] = _choose_for_missing_file(file, is_named or not os.path.lexists(around[-1]))
        elif file.found == FOLDER != wanted[0] and not os.listdir(path):
            actions[path] = WRITE  # Docker makes a folder for a file that is missing.
        else:
            actions[path] = _choose_for_present_file(file, is_named)
            if wanted[0] == FOLDER and actions[path] in (WRITE, REPLACE):
                new_folders.add(path)
    return {path: action for path, action in actions.items() if action}


def _choose_for_unwanted_file(file: File, is_named: bool, is_in_writable_mount: bool) -> str:
    if file.found != file.recorded[0]:
        return RECORD
    if is_in_writable_mount and not is_named:
        return "" if file.found == FOLDER else LEFT_OVER
    if file.found == FOLDER or (file.origin == WRITTEN and not is_in_writable_mount):
        return DELETE
    return SET_ASIDE


def _choose_for_missing_file(file: File, is_asked_for: bool) -> str:
    is_deleted_by_container = file.wanted == file.recorded and file.kind not in (CONTROL, READ_ONLY)
    return "" if is_deleted_by_container and file.wanted[0] != FOLDER and not is_asked_for else WRITE


def _choose_for_present_file(file: File, is_named: bool) -> str:
    if file.found == file.wanted[0]:
        if file.wanted == file.recorded:
            return ""
        has_other_mode = file.found == file.recorded[0] != FOLDER
        if not has_other_mode or file.origin == THEIRS:
            return RECORD
    if file.origin == WRITTEN and file.found != FOLDER:
        return WRITE
    if is_named or file.kind == CONTROL:
        return REPLACE
    if file.origin != THEIRS and (file.found != FOLDER or file.kind == READ_ONLY):
        return REPLACE
    return KEEP if file.wanted != file.recorded or file.kind == READ_ONLY else ""
