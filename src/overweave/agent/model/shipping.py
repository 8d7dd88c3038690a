"""The terms in which the tool and a host compare a project's files.

A *scope* is a mounted path, or a file that Compose reads.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Dict, NamedTuple, Optional, Tuple, TypedDict

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

FOLDER, LINK, SPECIAL = "folder", "link:", "special"
"""Signatures. That of a regular file is the digest of its content."""
CONTROL, READ_ONLY, WRITABLE, DATABASE, ABSENT = "control", "read-only", "writable", "database", "absent"
"""The kinds of scopes. A DATABASE is left alone once a container has written in it, and an ABSENT one
always."""
WRITE, DELETE, KEEP, RECORD = "write", "delete", "keep", "record"
REPLACE, SET_ASIDE = "replace", "set aside"
"""Like WRITE and DELETE, but the host's file is kept beside its scope."""
LEFT_OVER = "left over"
"""The user no longer has the file, and it stays, because it is in a writable mount."""
DATA_SUFFIXES = (".db", ".sqlite", ".sqlite3", ".log", ".sock")


FileRow = Tuple[str, int, int, Optional[int]]
"""The fields of a `WantedFile` in a request."""


class WantedFile(NamedTuple):
    """A file, link or folder as the user has it. A ``group`` of None stands for that of Docker's users."""

    signature: str
    mode: int
    owner: int
    group: int | None


class ShippedFile(NamedTuple):
    """An entry of a host's manifest.

    ``stamp`` is the file's time of change as `up` left it, or 0 if `up` only found the file equal to the
    user's. It is None if an early build has written the entry, in either case.
    """

    signature: str
    mode: int = 0
    stamp: int | None = None

    def matches(self, wanted: WantedFile) -> bool:
        return self.signature == wanted.signature and self.mode == wanted.mode


NOT_SHIPPED = ShippedFile("", 0, 0)
Manifest = Dict[str, ShippedFile]
"""What was shipped to a host, by path."""


class SavedFile(NamedTuple):
    """An entry of a snapshot."""

    signature: str
    mode: int
    owner: int
    group: int


class Snapshot(TypedDict):
    """The files with which a host's ``services`` have run in ``folder``: the fields of a `SavedFile`, by its
    path in the project."""

    folder: str
    services: list[str]
    files: dict[str, tuple[str, int, int, int]]


class NamedPaths(TypedDict, total=False):
    """The paths on a host that the user wants replaced and deleted, whoever has written them."""

    replaced: list[str]
    deleted: list[str]


def decode_wanted_files(rows: Mapping[str, FileRow]) -> dict[str, WantedFile]:
    return {path: WantedFile(*row) for path, row in rows.items()}


def decode_manifest(rows: Mapping[str, Sequence[Any]]) -> Manifest:
    return {path: ShippedFile(*row) for path, row in rows.items()}


def encode_manifest(manifest: Manifest) -> dict[str, Sequence[object]]:
    """Return a manifest as it is saved, where a missing stamp is left out."""
    return {path: (e.signature, e.mode) if e.stamp is None else e for path, e in manifest.items()}


def list_saved_files(snapshot: Snapshot) -> dict[str, SavedFile]:
    return {path: SavedFile(*row) for path, row in snapshot["files"].items()}


def has_content(signature: str) -> bool:
    """Return whether a signature is that of a regular file."""
    return bool(signature) and not signature.startswith((FOLDER, LINK, SPECIAL))


def list_scopes(path: str, scopes: Container[str]) -> list[str]:
    """Return the scopes that contain a path, the outermost first."""
    parts = path.split("/")
    return [scope for count in range(2, len(parts) + 1) if (scope := "/".join(parts[:count])) in scopes]


def list_writable(scopes: Mapping[str, str]) -> list[str]:
    """Return the scopes in which a container may write, as far as the user's files tell."""
    return [path for path, kind in scopes.items() if kind in (WRITABLE, DATABASE, ABSENT)]


def find_affected(
    actions: Mapping[str, str], scopes: dict[str, str], users: dict[str, list[str]]
) -> set[str]:
    """Return the services that see a changed file. Compose's own files count only if mounted by name."""
    changed = (path for path, action in actions.items() if action in (WRITE, DELETE, REPLACE, SET_ASIDE))
    seen = {
        scope
        for path in changed
        for scope in ([path] if scopes.get(path) == CONTROL else list_scopes(path, users))
    }
    return {service for scope in seen for service in users.get(scope, ())}
