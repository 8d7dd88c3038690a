"""Says whether `up` has written a file on this host, and keeps what it has not."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import re
import stat
import time
from typing import TYPE_CHECKING

from overweave.agent.linux.files import READ_NO_LINK
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import ROOT
from overweave.agent.model.shipping import (
    DATA_SUFFIXES,
    DATABASE,
    FOLDER,
    LINK,
    NOT_SHIPPED,
    SPECIAL,
    WRITABLE,
    Manifest,
    ShippedFile,
    is_litter,
)
from overweave.agent.project.base.frames import CHUNK_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from overweave.agent.model.file_stamps import DigestCache

WRITTEN, CODE, THEIRS = "written", "code", "theirs"
"""The origins of a file. CODE has not changed since it was equal to the user's file, and looks like no data.
That proves nothing, so it may be updated only if it is kept."""
UNFINISHED, ASIDE = ".overweave-unfinished", ".overweave-aside"
"""Inside a mount point: the folders for a copy that is on its way, and for what is set aside."""
NOT_DATA = ("lost+found", UNFINISHED, ASIDE)
"""These names at the top of a folder are not copied."""
ASIDE_SUFFIX = r"\.before-\d{8}-\d{6}-\d+"
MAX_DATED_PATHS = 2000
SQLITE_MARK = b"SQLite format"


def read_signature(path: str, digests: DigestCache | None = None) -> str:
    """Return what is at a path; "" for nothing. A file is always read, and noted in ``digests``."""
    try:
        mode = (info := os.lstat(path)).st_mode
    except FileNotFoundError:
        return ""
    if stat.S_ISDIR(mode):
        return FOLDER
    if stat.S_ISLNK(mode):
        return LINK + os.readlink(path)
    if not stat.S_ISREG(mode):
        return SPECIAL
    digest = hashlib.sha256()
    with open(os.open(path, READ_NO_LINK), "rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            digest.update(chunk)
    if digests:
        digests.note(info, digest.hexdigest())
    return digest.hexdigest()


def is_unchanged(path: str, entry: ShippedFile, digests: DigestCache) -> bool:
    """Return whether a regular file has the content that the manifest records, if its times prove that.

    False decides nothing: the caller then examines the file.
    """
    try:
        return bool(entry.signature and digests.recall(os.lstat(path)) == entry.signature)
    except OSError:
        return False


def find_origin(name: str, path: str, found: str, entry: ShippedFile, kind: str) -> str:
    """Return the origin of the file at ``path``, which ``name`` opens, in a scope of this kind."""
    if found != entry.signature:
        return THEIRS
    if entry.stamp == os.lstat(name).st_mtime_ns:
        return WRITTEN
    if kind not in (WRITABLE, DATABASE) or found.startswith((FOLDER, LINK)):
        return CODE
    with open(os.open(name, READ_NO_LINK), "rb") as file:
        head = file.read(1024)
    if path.endswith(DATA_SUFFIXES) or head.startswith(SQLITE_MARK):
        return THEIRS
    if is_of_earlier_release(entry) and is_within(path, ROOT):
        return CODE
    return THEIRS if kind == DATABASE or b"\0" in head else CODE


def is_sqlite(name: str) -> bool:
    """Return whether a regular file is a database of SQLite."""
    with open(os.open(name, READ_NO_LINK), "rb") as file:
        return file.read(len(SQLITE_MARK)) == SQLITE_MARK


def is_binary(name: str) -> bool:
    """Return whether a regular file is no text."""
    with open(os.open(name, READ_NO_LINK), "rb") as file:
        return b"\0" in file.read(1024)


def has_own_journal(path: str, manifest: Manifest) -> bool:
    """Return whether SQLite has written changes beside a file, which would corrupt any other version."""
    for journal in (f"{path}-wal", f"{path}-journal"):
        with contextlib.suppress(OSError):
            info = os.lstat(journal)
            if info.st_size and info.st_mtime_ns != manifest.get(journal, NOT_SHIPPED).stamp:
                return True
    return False


def is_of_earlier_release(entry: ShippedFile) -> bool:
    return entry.stamp is None


def walk_paths(top: str) -> Iterator[str]:
    """Yield a path and all below it, in a fixed order. Our own folders in it are no part of it."""
    yield top
    for folder, folders, files in os.walk(top):
        folders[:] = sorted(name for name in folders if folder != top or name not in (UNFINISHED, ASIDE))
        yield from (f"{folder}/{name}" for name in sorted(folders + files))


def has_files(top: str) -> bool:
    return any(map(os.path.isfile, walk_paths(top)))


def find_last_write(top: str, limit: int | None = MAX_DATED_PATHS) -> float:
    """Return the time of the newest file among the first paths below one; 0 for none."""
    newest = 0.0
    for path in itertools.islice(walk_paths(top), limit):
        with contextlib.suppress(OSError):
            info = os.lstat(path)
            newest = max(newest, info.st_mtime if stat.S_ISREG(info.st_mode) else 0)
    return min(newest, time.time())


def has_own_data(
    top: str,
    manifest: Manifest,
    kind: str = WRITABLE,
    local: Callable[[str], str | None] | None = None,
    digests: DigestCache | None = None,
) -> bool:
    """Return whether a path holds a file that `up` would not give another host.

    ``local`` returns the signature of the user's file for a path here, if they are known.
    """
    for path in walk_paths(top):
        entry = manifest.get(path)
        known = entry.signature if entry and digests and is_unchanged(path, entry, digests) else ""
        is_no_data = (known and kind not in (WRITABLE, DATABASE)) or is_litter(path[len(top) :])
        if is_no_data or not os.path.isfile(path):
            continue
        wanted = local(path) if local else None
        is_left_over = local is not None and wanted is None and kind in (WRITABLE, DATABASE)
        if is_left_over or not (entry or wanted):
            return True
        found = known or read_signature(path)
        if not entry or found != entry.signature:
            if found != wanted:
                return True
            entry = ShippedFile(found, stamp=0)
        if find_origin(path, path, found, entry, kind) == THEIRS:
            return True
    return False


def choose_aside_name(path: str) -> str:
    """Return a free name beside a path, for what is set aside from it."""
    names = (f"{path}.before-{time.strftime('%Y%m%d-%H%M%S')}-{number}" for number in itertools.count(1))
    return next(name for name in names if not os.path.lexists(name))


def list_asides(path: str) -> list[str]:
    """Return what was set aside beside a path."""
    folder, name = os.path.split(path)
    names = os.listdir(folder) if os.path.isdir(folder) else ()
    return sorted(
        f"{folder}/{other}" for other in names if re.fullmatch(re.escape(name) + ASIDE_SUFFIX, other)
    )


def set_aside(path: str) -> str:
    """Rename a path, and return its new name."""
    os.rename(path, aside := choose_aside_name(path))
    return aside
