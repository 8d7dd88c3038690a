"""Keeps some room on the disk of the projects, so that a start and the way back work once that is full."""

from __future__ import annotations

import contextlib
import errno
import os

from overweave.agent.linux.mounts import find_mount
from overweave.agent.model.placement import ROOT, STATE_FOLDER

from .frames import Failure

RESERVE_FOLDER = f"{STATE_FOLDER}/reserve"
PIECES, PIECE_BYTES = 32, 128 << 10
"""It goes piece by piece, since whatever fills the disk may go on doing so. Each also has an inode."""
WORKING_BYTES, WORKING_INODES = 512 << 10, 8
"""What a request may need for records and Compose files."""
FULL = (errno.ENOSPC, errno.EDQUOT)


class DiskFull(Failure):
    """A file can't be written, because its file system has no room."""

    def __init__(self, path: object = None) -> None:
        point = find_mount(os.path.realpath(path if isinstance(path, str) else ROOT)).point
        super().__init__(
            f"the file system at {point} is full", "", "make room there, and run the same command again"
        )


def fill_reserve() -> None:
    """Complete the reserve, as far as that leaves twice as much room as it takes."""
    with contextlib.suppress(OSError):
        os.makedirs(RESERVE_FOLDER, 0o700, exist_ok=True)
        for number in range(len(os.listdir(RESERVE_FOLDER)), PIECES):
            if _lacks_room(WORKING_BYTES + 2 * (number + 1) * PIECE_BYTES):
                return
            with open(f"{RESERVE_FOLDER}/{number}", "wb") as file:
                # A file system that compresses would keep no room for zeros.
                file.write(os.urandom(PIECE_BYTES))


def make_room(size: int = 0) -> None:
    """Give up as much of the reserve as a request needs, besides so many bytes."""
    with contextlib.suppress(OSError):
        for number in reversed(range(len(os.listdir(RESERVE_FOLDER)))):
            if not _lacks_room(WORKING_BYTES + size):
                return
            os.unlink(f"{RESERVE_FOLDER}/{number}")


def _lacks_room(size: int) -> bool:
    disk = os.statvfs(STATE_FOLDER)
    # Root may use the blocks that are kept for it, and some file systems count no inodes.
    return disk.f_bfree * disk.f_frsize < size or bool(disk.f_files and disk.f_ffree < WORKING_INODES)
