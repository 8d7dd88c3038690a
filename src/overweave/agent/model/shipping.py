"""The terms in which the tool and a host compare a project's files.

A *scope* is a mounted path, or a file that Compose reads. If the shipment lacks such a file, Compose must
not see one that a container has made in its place.
"""

from __future__ import annotations

import hashlib
import re
from typing import TYPE_CHECKING, Any, Dict, NamedTuple, Optional, Tuple, TypedDict

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Mapping, Sequence

FOLDER, LINK, SPECIAL = "folder", "link:", "special"
"""Signatures. That of a regular file is the digest of its content."""
CONTROL, READ_ONLY, WRITABLE, DATABASE, ABSENT = "control", "read-only", "writable", "database", "absent"
"""The kinds of scopes. A DATABASE is writable, and mounted where databases keep their files. An ABSENT one is
left alone."""
WRITE, DELETE, KEEP, RECORD = "write", "delete", "keep", "record"
REPLACE, SET_ASIDE = "replace", "set aside"
"""Like WRITE and DELETE, but the host's file is kept beside its scope."""
HOLD = "hold"
"""Like KEEP, but it holds back an edit of the user's, so the run must not end green."""
PERMIT = "permit"
"""The file stays, and gets another mode, owner or group."""
CHANGES = (WRITE, DELETE, REPLACE, SET_ASIDE, PERMIT)
LEFT_OVER = "left over"
"""The project does not have the file, and it stays: the checkout only lacks it, or it may be data."""
SURPLUS = "surplus"
"""An undone release has brought the file, and it stays, because somebody has changed it since."""
LACKING, REMOVED, DISCARDED, UNDONE = "lacking", "removed", "discarded", "undone"
"""Why a project does not have a shipped file. The user has deleted a REMOVED one, which git tracked, and a
DISCARDED one, which it did not. An UNDONE one has come after the release to which a run returns."""
GENERATED_FILES = (".env", "compose.overweave.yaml", "compose.override.yml")
"""`up` writes these for Compose. The copies of the user's files of these names get `ORIGINAL_SUFFIX`."""
ORIGINAL_SUFFIX = ".original"
COMPOSE_FILES = (*GENERATED_FILES, *(name + ORIGINAL_SUFFIX for name in GENERATED_FILES))
"""They have the variables or lead to them, so they are no part of a mounted folder that they lie in."""
DATA_SUFFIXES = (".db", ".sqlite", ".sqlite3", ".log", ".sock")
DATABASE_PART_SUFFIXES = (".rdb", ".aof", ".pid", "-wal", "-shm", "-journal")
LITTER = re.compile(
    r"(?:^|/)(?:\.DS_Store|\._[^/]*|Thumbs\.db|__pycache__|[^/]*~|\.[^/]*\.sw[op]|\.#[^/]*|#[^/]*#)(?:/|$)"
)
UPLOADS = re.compile(r"(?i)(?:^|/)(?:[^/]*uploads?|media|attachments|avatars|storage|backups?)/")
ASPECTS = MODE, OWNER, GROUP = "m", "o", "g"
OTHERS_WRITE, CONTROL_MODE = 0o022, 0o640
UNKNOWN = -1
"""The owner and the group in an entry of an earlier build."""

FileRow = Tuple[str, int, int, Optional[int], str, str, str, Optional[bool]]
"""The fields of a `WantedFile` in a request."""


class WantedFile(NamedTuple):
    """A file, link or folder as the user has it. A ``group`` of None stands for that of Docker's users.

    ``chosen`` has the `ASPECTS` that the user has set on purpose, in the ``checkout`` with this key. Both are
    empty for a file of a kept release, and for one that only Compose reads. The last two fields are the
    tool's `Provenance`.
    """

    signature: str
    mode: int
    owner: int
    group: int | None
    chosen: str = ""
    checkout: str = ""
    clone: str = ""
    is_tracked: bool | None = None


class ShippedFile(NamedTuple):
    """An entry of a host's manifest.

    ``stamp`` is the file's time of change as `up` left it, or 0 if `up` only found the file equal to the
    user's. It is None if an early build has written the entry, in either case.

    The mode, the owner and the group are the last that `up` has set, and ``authors`` has, between commas,
    the checkout that may take each of them back. The file ``is_corrected`` if `up` has ever changed
    one of them.

    ``clone`` and ``is_tracked`` are the tool's `Provenance`. The file ``is_substitute`` if it has taken the
    place of one that `up` had not written.
    """

    signature: str
    mode: int = 0
    stamp: int | None = None
    owner: int = UNKNOWN
    group: int | None = UNKNOWN
    authors: str = ",,"
    is_corrected: bool = False
    clone: str = ""
    is_tracked: bool | None = None
    is_substitute: bool = False

    def matches(self, wanted: WantedFile) -> bool:
        return self.signature == wanted.signature


NOT_SHIPPED = ShippedFile("", 0, 0)
Manifest = Dict[str, ShippedFile]
"""What was shipped to a host, by path."""


class SavedFile(NamedTuple):
    """An entry of a snapshot."""

    signature: str
    mode: int
    owner: int
    group: int
    clone: str = ""
    is_tracked: bool | None = None


class Snapshot(TypedDict):
    """The files with which a host's ``services`` have run in ``folder``: the fields of a `SavedFile`, by its
    path in the project."""

    folder: str
    services: list[str]
    files: dict[str, tuple[str, int, int, int, str, bool | None]]


class NamedPaths(TypedDict, total=False):
    """The paths on a host that the user wants replaced and deleted, whoever has written them. The
    ``withheld`` ones should never have been shipped. ``missing`` says why the shipment does not have a file,
    such as LACKING."""

    replaced: list[str]
    deleted: list[str]
    withheld: list[str]
    missing: dict[str, str]


def decode_wanted_files(rows: Mapping[str, FileRow]) -> dict[str, WantedFile]:
    return {path: WantedFile(*row) for path, row in rows.items()}


def decode_manifest(rows: Mapping[str, Sequence[Any]]) -> Manifest:
    return {path: ShippedFile(*row) for path, row in rows.items()}


def encode_manifest(manifest: Manifest) -> dict[str, Sequence[object]]:
    """Return a manifest as it is saved, where an entry of an earlier build keeps its form."""
    return {
        path: e if e != ShippedFile(*e[:3]) else e[:2] if e.stamp is None else e[:3]
        for path, e in manifest.items()
    }


def list_saved_files(snapshot: Snapshot) -> dict[str, SavedFile]:
    return {path: SavedFile(*row) for path, row in snapshot["files"].items()}


def digest_names(names: Iterable[str]) -> str:
    """Return a digest of the names in a tree of files."""
    return hashlib.sha256("\0".join(sorted(names)).encode(errors="surrogateescape")).hexdigest()


def digest_deployer(who: str, folder: str) -> str:
    """Return what stands for the clone of a file that an earlier build has shipped."""
    return digest_names([f"{who}:{folder}"])[:8]


def has_content(signature: str) -> bool:
    """Return whether a signature is that of a regular file."""
    return bool(signature) and not signature.startswith((FOLDER, LINK, SPECIAL))


def is_litter(name: str) -> bool:
    """Return whether a desktop, an editor or Python has left a path, which is relative to a mounted folder or
    a build context."""
    return bool(LITTER.search(name))


def is_named_like_data(path: str) -> bool:
    """Return whether a path ends like that of a database or a log, of which each machine has its own."""
    return path.endswith((*DATA_SUFFIXES, *DATABASE_PART_SUFFIXES))


def is_named_like_upload(name: str) -> bool:
    """Return whether a path, from the name of its mounted folder on, is one at which visitors' files lie."""
    return bool(UPLOADS.search(name))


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
    changed = (path for path, action in actions.items() if action in CHANGES)
    seen = {
        scope
        for path in changed
        for scope in ([path] if scopes.get(path) == CONTROL else list_scopes(path, users))
    }
    return {service for scope in seen for service in users.get(scope, ())}
