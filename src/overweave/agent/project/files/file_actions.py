"""Decides what happens to each shipped file. docs/reference/data.md has the rule.

Containers may have put links below a scope, so no link is followed there.
"""

from __future__ import annotations

import contextlib
import functools
import os
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.permissions import (
    Circumstances,
    is_as_recorded,
    read_permissions,
    revise_permissions,
)
from overweave.agent.model.shipping import (
    ABSENT,
    CHANGES,
    CONTROL,
    DATABASE,
    DELETE,
    DISCARDED,
    FOLDER,
    HOLD,
    KEEP,
    LACKING,
    LEFT_OVER,
    NOT_SHIPPED,
    PERMIT,
    READ_ONLY,
    RECORD,
    REPLACE,
    SET_ASIDE,
    SPECIAL,
    SURPLUS,
    UNDONE,
    WRITABLE,
    WRITE,
    Manifest,
    ShippedFile,
    WantedFile,
    has_content,
    is_litter,
    is_named_like_data,
    is_named_like_upload,
    list_scopes,
    list_writable,
)
from overweave.agent.project.base.labels import make_folder

from .origins import (
    THEIRS,
    WRITTEN,
    find_origin,
    has_own_data,
    has_own_journal,
    is_binary,
    is_of_earlier_release,
    is_sqlite,
    is_unchanged,
    read_signature,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from overweave.agent.model.file_stamps import DigestCache


class Found(NamedTuple):
    """What is at a path; ``signature`` is "" for nothing."""

    signature: str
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
                    make_folder(f"/proc/self/fd/{parent}/{folder}")
            stack.callback(os.close, parent := os.open(folder, os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent))
        yield f"/proc/self/fd/{parent}/{name}"


def examine_file(
    scope: str, path: str, entry: ShippedFile, kind: str, digests: DigestCache | None = None
) -> Found:
    """Return what is at a path, and who has written it."""
    try:
        with enter_parent(scope, path) as name:
            signature = read_signature(name, digests)
            if kind == CONTROL and signature == entry.signature and is_of_earlier_release(entry):
                return Found(signature, WRITTEN)
            return Found(signature, find_origin(name, path, signature, entry, kind) if signature else THEIRS)
    except FileNotFoundError:
        return Found("", THEIRS)
    except NotADirectoryError:
        return Found(SPECIAL, THEIRS)


def choose_actions(
    manifest: Manifest,
    files: Mapping[str, WantedFile],
    scopes: Mapping[str, str],
    writable: Collection[str] = (),
    replaced: Sequence[str] = (),
    deleted: Sequence[str] = (),
    digests: DigestCache | None = None,
    withheld: Collection[str] = (),
    missing: Mapping[str, str] | None = None,
) -> dict[str, str]:
    """Return what to do for each path in the scopes that differs from the wanted files.

    The paths in ``writable`` were mounted so in earlier runs. For ``replaced``, ``deleted``, ``withheld``
    and ``missing``, see `NamedPaths`.
    """
    chooser = _ActionChooser(manifest, scopes, {*writable, *list_writable(scopes)}, digests)
    actions = {}
    # A folder comes before what is in it.
    for path in sorted({*files, *manifest}):
        if path in files:
            actions[path] = chooser.choose_for_wanted(path, files[path], replaced)
        elif path in withheld:
            actions[path] = DELETE
        else:
            actions[path] = chooser.choose_for_unwanted(path, deleted, (missing or {}).get(path, ""))
    actions.update(dict.fromkeys(_list_emptied_folders(actions, manifest, missing or {}), DELETE))
    actions.update(chooser.guard_databases(files, actions))
    return _postpone_litter({path: action for path, action in actions.items() if action}, manifest, scopes)


def _list_emptied_folders(
    actions: Mapping[str, str], manifest: Manifest, missing: Mapping[str, str]
) -> set[str]:
    """Return the deleted folders from which a file is set aside. They go if that leaves them empty."""
    gone = {
        p for p, why in missing.items() if why != LACKING and manifest.get(p, NOT_SHIPPED).signature == FOLDER
    }
    taken = (path for path, action in actions.items() if action == SET_ASIDE)
    return {folder for path in taken for folder in list_scopes(path, gone) if actions.get(folder) == ""}


def _postpone_litter(
    actions: dict[str, str], manifest: Manifest, scopes: Mapping[str, str]
) -> dict[str, str]:
    """Return the actions without those on litter that an earlier build has shipped, unless its scope changes
    anyway. It is worth neither a restart nor a note."""
    unwanted = [path for path, action in actions.items() if action in (DELETE, SET_ASIDE, LEFT_OVER)]
    litter = {path for path in unwanted if is_litter(path[len(list_scopes(path, scopes)[-1]) :])}
    # The folders that had nothing else go with it.
    folders = {path for path in unwanted if manifest[path].signature == FOLDER}
    litter.update([folder for path in litter for folder in list_scopes(path, folders)])
    changed = (path for path, action in actions.items() if action in CHANGES and path not in litter)
    changing = {scope for path in changed for scope in list_scopes(path, scopes)} if litter else ()
    return {
        path: action
        for path, action in actions.items()
        if path not in litter or (action != LEFT_OVER and list_scopes(path, scopes)[-1] in changing)
    }


def describe_circumstances(
    path: str, scopes: Mapping[str, str], writable: Collection[str], replaced: Sequence[str]
) -> Circumstances:
    return Circumstances(
        is_writable=bool(list_scopes(path, writable)),
        is_control=scopes.get(path) == CONTROL,
        is_named=_is_named(path, replaced),
    )


class _ActionChooser:
    """Chooses the action for one path after the other; "" for none."""

    def __init__(
        self,
        manifest: Manifest,
        scopes: Mapping[str, str],
        writable: Collection[str],
        digests: DigestCache | None,
    ) -> None:
        self._manifest, self._scopes, self._writable, self._digests = manifest, scopes, writable, digests
        # The paths that the host lacks in each DATABASE, unless the user has named them.
        self._additions: dict[str, list[str]] = {}
        self._has_database = functools.lru_cache(maxsize=None)(
            lambda scope: scopes[scope] == DATABASE and has_own_data(scope, manifest, DATABASE)
        )
        # These take the place of a file or a link, so nothing that seems to be in them counts.
        self._new_folders: set[str] = set()

    def choose_for_unwanted(self, path: str, deleted: Sequence[str], why: str) -> str:
        """Return the action for a path that was shipped, and that the project does not have. ``why`` is as
        in `NamedPaths`."""
        if not (scopes := list_scopes(path, self._scopes)):
            return ""
        shipped = self._manifest[path]
        found = self._examine(path, shipped, scopes)
        is_folder, is_in_writable_mount = found.signature == FOLDER, bool(list_scopes(path, self._writable))
        is_named = _is_named(path, deleted)
        if found.signature != shipped.signature:
            if has_content(found.signature) and why == LACKING and not is_in_writable_mount:
                return SET_ASIDE if is_named else LEFT_OVER
            if has_content(found.signature) and why == UNDONE and self._is_brought(path, found, scopes):
                return SET_ASIDE if is_named else SURPLUS
            return RECORD  # It is gone, or somebody else's now.
        if not is_named and (is_in_writable_mount or why == LACKING):
            if not is_folder and self._may_take_away(path, found, scopes, why):
                return SET_ASIDE
            return "" if is_folder or self._scopes.get(path) == CONTROL else LEFT_OVER
        if is_folder or (found.origin == WRITTEN and not is_in_writable_mount):
            return DELETE
        return SET_ASIDE

    def _may_take_away(self, path: str, found: Found, scopes: Sequence[str], why: str) -> bool:
        """Return whether a file with its shipped content leaves a writable mount unasked."""
        if why == UNDONE:
            return self._is_brought(path, found, scopes)
        if why in ("", LACKING) or found.origin == THEIRS or self._may_be_data(path, found, scopes):
            return False
        if is_named_like_upload(path[len(os.path.dirname(scopes[-1])) :]):
            return False
        # What git does not know may be a copy of production's data, which the user has merely cleared away.
        return why != DISCARDED or (
            found.origin == WRITTEN
            and not self._has_database(scopes[-1])
            and not _is_binary_file(scopes[0], path, found)
        )

    def _is_brought(self, path: str, found: Found, scopes: Sequence[str]) -> bool:
        """Return whether `up` has put a file where the host had none, and it is no data."""
        shipped = self._manifest[path]
        return bool(shipped.stamp) and not (shipped.is_substitute or self._may_be_data(path, found, scopes))

    def _may_be_data(self, path: str, found: Found, scopes: Sequence[str]) -> bool:
        """Return whether a file is a database or a log, or may be a part of the database beside it."""
        if _is_data_file(scopes[0], path, found):
            return True
        return self._has_database(scopes[-1]) and _is_binary_file(scopes[0], path, found)

    def choose_for_wanted(self, path: str, wanted: WantedFile, replaced: Sequence[str]) -> str:
        """Return the action for a path that the user has."""
        shipped = self._manifest.get(path, NOT_SHIPPED)
        if self._is_settled(path, wanted, shipped, replaced) or not (
            scopes := list_scopes(path, self._scopes)
        ):
            return ""
        innermost, is_named, wants_folder = scopes[-1], _is_named(path, replaced), wanted.signature == FOLDER
        if self._scopes[innermost] == ABSENT and not is_named:
            return "" if wants_folder or shipped.matches(wanted) else HOLD
        if wants_folder and shipped.matches(wanted) and not is_named and self._has_database(innermost):
            return ""
        if list_scopes(path, self._new_folders):
            return WRITE
        kind, found = self._scopes[innermost], self._examine(path, shipped, scopes)
        if not found.signature:
            if is_named or not os.path.lexists(innermost):
                return WRITE
            if (action := _choose_for_missing_file(kind, wanted, shipped)) and kind == DATABASE:
                self._additions.setdefault(innermost, []).append(path)
            return action
        if found.signature == FOLDER and not wants_folder and not os.listdir(path):
            return WRITE  # Docker makes a folder for a file that is missing.
        if found.signature == wanted.signature:
            if not shipped.matches(wanted):
                return PERMIT if path == innermost and _is_stand_in(path, wanted) else RECORD
            is_theirs = found.origin == THEIRS and not is_named
            action = self._choose_for_permissions(path, wanted, replaced)
            return KEEP if action == PERMIT and is_theirs else action
        if kind in (WRITABLE, DATABASE) and has_own_journal(path, self._manifest):
            found = found._replace(origin=THEIRS)
        action = _choose_for_other_file(kind, wanted, shipped, found, is_named)
        if wants_folder and action in (WRITE, REPLACE):
            self._new_folders.add(path)
        return KEEP if action == HOLD and _is_data_file(scopes[0], path, found) else action

    def guard_databases(self, files: Mapping[str, WantedFile], actions: Mapping[str, str]) -> dict[str, str]:
        """Return other actions for the new files that would mix the user's database with the host's. A
        DATABASE may be one on both sides if they differ in a file, or if a new one is named like data."""
        guarded: dict[str, str] = {}
        for scope, added in self._additions.items():
            differs = any(a in (KEEP, HOLD) and is_within(path, scope) for path, a in actions.items())
            is_doubtful = differs or any(map(is_named_like_data, added))
            if is_doubtful and self._has_database(scope):
                for path in added:
                    is_folder = files[path].signature == FOLDER
                    guarded[path] = "" if is_folder else KEEP if is_named_like_data(path) else HOLD
        return guarded

    def _is_settled(
        self, path: str, wanted: WantedFile, shipped: ShippedFile, replaced: Sequence[str]
    ) -> bool:
        """Return whether a file is as wanted, if that is certain without reading it."""
        if not self._digests or self._new_folders:
            return False
        is_same = shipped.matches(wanted) and is_unchanged(path, shipped, self._digests)
        return is_same and not self._choose_for_permissions(path, wanted, replaced)

    def _choose_for_permissions(self, path: str, wanted: WantedFile, replaced: Sequence[str]) -> str:
        """Return the action for a path that has the user's content, as it was shipped."""
        shipped = self._manifest[path]
        if is_as_recorded(wanted, shipped) and not _is_named(path, replaced):
            return ""
        given = describe_circumstances(path, self._scopes, self._writable, replaced)
        revision = revise_permissions(wanted, shipped, read_permissions(os.lstat(path)), given)
        if revision.is_changed:
            return PERMIT
        return RECORD if revision.entry != shipped else KEEP if revision.is_blocked else ""

    def _examine(self, path: str, shipped: ShippedFile, scopes: Sequence[str]) -> Found:
        outermost, innermost = scopes[0], scopes[-1]
        return examine_file(outermost, path, shipped, self._scopes[innermost], self._digests)


def _is_named(path: str, named: Sequence[str]) -> bool:
    return any(is_within(path, top) for top in named)


def _is_data_file(scope: str, path: str, found: Found) -> bool:
    """Return whether the host's file is a database or a log, which the user's own is not meant to replace."""
    if not has_content(found.signature):
        return False
    with contextlib.suppress(OSError), enter_parent(scope, path) as name:
        return is_named_like_data(path) or is_sqlite(name)
    return False


def _is_binary_file(scope: str, path: str, found: Found) -> bool:
    if has_content(found.signature):
        with contextlib.suppress(OSError), enter_parent(scope, path) as name:
            return is_binary(name)
    return False


def _choose_for_missing_file(kind: str, wanted: WantedFile, shipped: ShippedFile) -> str:
    is_deleted_by_container = shipped.matches(wanted) and kind not in (CONTROL, READ_ONLY)
    return "" if is_deleted_by_container and wanted.signature != FOLDER else WRITE


def _is_stand_in(path: str, wanted: WantedFile) -> bool:
    """Return whether a path is the empty folder that Docker makes for a missing mount, and the user's own
    has other permissions."""
    if wanted.signature != FOLDER or not wanted.checkout or not (wanted.owner or wanted.chosen):
        return False
    present = read_permissions(os.lstat(path))
    return present == (0o755, 0, 0) != (wanted.mode, wanted.owner, wanted.group) and not os.listdir(path)


def _choose_for_other_file(
    kind: str, wanted: WantedFile, shipped: ShippedFile, found: Found, is_named: bool
) -> str:
    is_folder = found.signature == FOLDER
    if found.origin == WRITTEN and not is_folder:
        return WRITE
    if is_named or kind == CONTROL:
        return REPLACE
    if found.origin != THEIRS and (not is_folder or kind == READ_ONLY):
        return REPLACE
    if not shipped.matches(wanted):
        return HOLD
    # A container may change its own file. That is news only once the user has changed it, too.
    return KEEP if kind == READ_ONLY else ""
