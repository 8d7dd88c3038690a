"""Lists the files on this machine that a project ships."""

from __future__ import annotations

import hashlib
import os
import stat
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import field
from pathlib import Path

from overweave.agent.model.shipping import (
    FOLDER,
    LINK,
)
from overweave.agent.project.frames import CHUNK_BYTES
from overweave.core.frozen import frozen
from overweave.inventory.compose.text import ComposeError, LimitExceeded, read_project_file

MAX_BYTES, MAX_FILES = 1 << 30, 50_000
DATABASE_FILES = frozenset({"PG_VERSION", "ibdata1", "WiredTiger"})
INVENTORY = "inventory/overweave.yml"
"""`up` may write it into the project's folder, which must not count as a change."""


@frozen
class LocalFile:
    """A file, folder or link to be shipped. Without a ``group``, it gets that of the host's Docker."""

    source: Path | bytes = field(repr=False)
    signature: str = field(repr=False)
    mode: int = 0o640
    owner: int = 0
    group: int | None = None

    @classmethod
    def from_text(cls, text: str) -> LocalFile:
        data = text.encode(errors="surrogateescape")
        return cls(data, hashlib.sha256(data).hexdigest())

    def read_chunks(self) -> Iterator[bytes]:
        if isinstance(self.source, bytes):
            yield self.source
            return
        try:
            with self.source.open("rb") as file:
                yield from iter(lambda: file.read(CHUNK_BYTES), b"")
        except OSError as e:
            raise make_unreadable_error(e) from e


Tree = dict[str, LocalFile]
"""Files by their path below some top, which is ".", itself."""


class LocalDatabase(Exception):
    """A folder holds the data of a database on this machine."""


def make_unreadable_error(error: OSError) -> ComposeError:
    return ComposeError(
        f"{error.filename} can't be read: {error.strerror}",
        hint="the project's files must be on this machine; an absolute path stands for a file of the host",
    )


class FileScanner:
    """Reads each file of a project once, within the limits. The methods raise `OSError`.

    ``skipped`` are the folders that no tree includes.
    """

    def __init__(self) -> None:
        self.skipped: set[Path] = set()
        self._files: dict[Path, LocalFile] = {}
        self._bytes = 0

    def scan_file(self, path: Path) -> LocalFile:
        """Describe the file that a path leads to."""
        return self._scan_entry(path.resolve())

    def scan_tree(self, top: Path, *, is_writable: bool = False) -> Tree:
        """Describe a mounted path with all below it, except for git's data. Raises `LocalDatabase`."""
        tree, pending = {}, ["."]
        while pending:
            name = pending.pop()
            tree[name] = self._scan_entry(top / name) if name != "." else self.scan_file(top)
            children = os.listdir(top / name) if tree[name].signature == FOLDER else []
            if is_writable and DATABASE_FILES.intersection(children):
                raise LocalDatabase
            pending += (
                os.path.normpath(f"{name}/{child}")
                for child in children
                if child != ".git" and top / name / child not in self.skipped
            )
        return _drop_unshipped(tree)

    def scan_context(self, top: Path, dockerfile: str) -> Tree:
        """Describe a build context, without what its .dockerignore excludes."""
        # Imported late: it brings the whole SDK.
        from docker.utils.build import exclude_paths

        ignore = next(
            (name for name in (f"{dockerfile}.dockerignore", ".dockerignore") if (top / name).is_file()), ""
        )
        lines = read_project_file(top / ignore, any_bytes=True).splitlines() if ignore else ()
        patterns = [line.strip() for line in lines if line.strip() and not line.startswith("#")]
        tree = {name: self._scan_entry(top / name) for name in exclude_paths(str(top), patterns, dockerfile)}
        own = (
            name
            for name in (".", ignore, dockerfile)
            if name and not os.path.isabs(name) and (top / name).exists()
        )
        return _drop_unshipped(tree) | {os.path.normpath(name): self.scan_file(top / name) for name in own}

    def _scan_entry(self, path: Path) -> LocalFile:
        if path in self._files:
            return self._files[path]
        info = path.lstat()
        self._bytes += info.st_size
        if self._bytes > MAX_BYTES or len(self._files) >= MAX_FILES:
            bulk = _find_bulk([*self._files, path], by_size=self._bytes > MAX_BYTES)
            raise LimitExceeded(
                f"with {bulk}, the project ships more than {MAX_BYTES >> 30} GB or {MAX_FILES} files",
                hint="exclude data in .dockerignore; or keep it on the host, and mount it by an "
                "absolute path",
            )
        signature = (
            FOLDER
            if stat.S_ISDIR(info.st_mode)
            else LINK + os.readlink(path)
            if stat.S_ISLNK(info.st_mode)
            else ""
        )
        if stat.S_ISREG(info.st_mode):
            with path.open("rb") as file:
                signature = hashlib.file_digest(file, "sha256").hexdigest()
        self._files[path] = LocalFile(path, signature, info.st_mode & 0o1777, info.st_uid, info.st_gid)
        return self._files[path]


def _find_bulk(paths: Sequence[Path], *, by_size: bool) -> Path:
    """Return the deepest file or folder that has most of the bytes, or else most of the files."""
    weights = Counter[tuple[str, ...]]()
    for path in paths:
        weight, parts = path.lstat().st_size if by_size else 1, path.parts
        for depth in range(len(parts) + 1):
            weights[parts[:depth]] += weight
    return Path(*max((parts for parts, weight in weights.items() if 2 * weight > weights[()]), key=len))


def _drop_unshipped(tree: Tree) -> Tree:
    """Leave out sockets, devices, and the inventory with its folder's own entry."""
    own = (INVENTORY, os.path.dirname(INVENTORY)) if INVENTORY in tree else ()
    return {name: file for name, file in tree.items() if file.signature and name not in own}
