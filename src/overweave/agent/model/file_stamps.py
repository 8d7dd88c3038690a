"""Remembers the digests of files by what the kernel notes of each change. Both the tool and the hosts use
it."""

from __future__ import annotations

import contextlib
import marshal
import os
import time

SETTLING_NANOSECONDS = 2_000_000_000
"""A file that has just changed may change again within the same tick of its file system's clock."""
MAX_BYTES = 64 << 20


class DigestCache:
    """The digests in a file that only its owner can read. A damaged or missing file is an empty cache;
    without a path, nothing is saved.

    Nobody can set a file's ctime, so even a change that keeps its size and its mtime shows.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._used: dict[tuple[int, ...], str] = {}
        self._former: dict[tuple[int, ...], str] = {}
        self._settled = time.time_ns() - SETTLING_NANOSECONDS
        with contextlib.suppress(OSError, ValueError, EOFError, TypeError), open(path, "rb") as file:
            self._former = dict(marshal.loads(file.read(MAX_BYTES)))  # noqa: S302

    def recall(self, info: os.stat_result) -> str:
        """Return the digest of a file that has not changed; "" for any other."""
        stamp = (info.st_dev, info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns)
        if digest := self._former.get(stamp, ""):
            self._used[stamp] = digest
        return digest

    def note(self, info: os.stat_result, digest: str) -> None:
        """Note the digest of a file that was read after ``info``."""
        if max(info.st_mtime_ns, info.st_ctime_ns) < self._settled:
            self._used[info.st_dev, info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns] = digest

    def save(self) -> None:
        """Keep the digests that this run has used, if any of them is new."""
        if not self._path or self._used.keys() <= self._former.keys():
            return
        new = f"{self._path}.{os.getpid()}"
        with contextlib.suppress(OSError):
            with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
                marshal.dump(self._used, file)
            os.replace(new, self._path)
        with contextlib.suppress(OSError):
            os.unlink(new)
