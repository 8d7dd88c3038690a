"""Locks between processes. They end with their holder, so a killed run leaves none behind."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .shell import INHERITED_LOCKS


@contextmanager
def locked(path: Path, *, keep: bool = False) -> Iterator[int]:
    """Wait for the lock file ``path``, hold it, and remove it afterwards. Yields its descriptor.

    With ``keep`` the file stays, and every program started meanwhile also holds the lock until it ends.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    while True:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        if _is_same_file(path, descriptor):
            break
        os.close(descriptor)
    if keep:
        INHERITED_LOCKS.add(descriptor)
    try:
        yield descriptor
    finally:
        INHERITED_LOCKS.discard(descriptor)
        # A kept file may still be held by a program, and nobody could wait for a deleted file.
        if not keep:
            path.unlink(missing_ok=True)
        os.close(descriptor)


def _is_same_file(path: Path, descriptor: int) -> bool:
    """Return whether the path still leads to the locked file: its last holder may have removed it."""
    try:
        return os.path.samestat(path.stat(), os.fstat(descriptor))
    except FileNotFoundError:
        return False
