"""Lists and opens the files below a folder without following a link, even while a container changes them."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
from typing import TYPE_CHECKING

from overweave.agent.linux.files import open_regular_file
from overweave.agent.project.files.origins import NOT_DATA

if TYPE_CHECKING:
    from collections.abc import Iterator

FOLDER_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


def walk_files(folder: str, only: str = ".") -> Iterator[tuple[str, os.stat_result]]:
    """Yield the relative name and the status of each regular file of some data. ``folder`` and ``only`` are
    as from `split_path`."""
    if only != ".":
        with contextlib.suppress(FileNotFoundError):
            yield only, os.lstat(f"{folder}/{only}")
        return
    for path, folders, files, descriptor in os.fwalk(folder):
        prefix = f"{path}/"[len(folder) + 1 :]
        folders[:] = [name for name in folders if prefix + name not in NOT_DATA]
        for name in files:
            try:
                info = os.lstat(name, dir_fd=descriptor)
            except FileNotFoundError:
                continue
            if stat.S_ISREG(info.st_mode) and prefix + name not in NOT_DATA:
                yield prefix + name, info


@contextlib.contextmanager
def open_parent(top: str, name: str, *, creates: bool = False) -> Iterator[tuple[int, str]]:
    """Yield the open folder that has a relative name, and the name's last part. If this ``creates`` the
    folders on the way, it removes what has their names."""
    *folders, last = parts = name.split("/")
    if {"", ".", ".."}.intersection(parts):
        raise ValueError(f"{name!r} is no name in {top}")
    descriptor = os.open(top, FOLDER_FLAGS)
    try:
        for folder in folders:
            if creates and not stat.S_ISDIR(_read_mode(descriptor, folder)):
                _remove_entry(descriptor, folder)
                os.mkdir(folder, 0o700, dir_fd=descriptor)
            outer = descriptor
            descriptor = os.open(folder, FOLDER_FLAGS, dir_fd=outer)
            os.close(outer)
        yield descriptor, last
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def open_file(top: str, name: str, flags: int = os.O_RDONLY) -> Iterator[int | None]:
    """Yield a regular file; None if there is none of that name. A device is never opened."""
    with contextlib.ExitStack() as stack:
        file = None
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), open_parent(top, name) as found:
            folder, last = found
            file = stack.enter_context(open_regular_file(last, flags, folder))
        yield file


def create_file(top: str, name: str, linked_to: str = "") -> None:
    """Make sure that a name is that of a regular file, or a hard link to another one."""
    with open_parent(top, name, creates=True) as (folder, last):
        if linked_to:
            with open_parent(top, linked_to) as (other, first):
                wanted = os.lstat(first, dir_fd=other)
                if not (_read_mode(folder, last) and os.path.samestat(wanted, os.lstat(last, dir_fd=folder))):
                    _remove_entry(folder, last)
                    os.link(first, last, src_dir_fd=other, dst_dir_fd=folder, follow_symlinks=False)
        elif not stat.S_ISREG(_read_mode(folder, last)):
            _remove_entry(folder, last)
            os.close(os.open(last, os.O_CREAT | os.O_EXCL, 0o600, dir_fd=folder))


def _remove_entry(folder: int, name: str) -> None:
    """Remove whatever has a name in an open folder."""
    if stat.S_ISDIR(mode := _read_mode(folder, name)):
        shutil.rmtree(f"/proc/self/fd/{folder}/{name}")
    elif mode:
        os.unlink(name, dir_fd=folder)


def _read_mode(folder: int, name: str) -> int:
    try:
        return os.lstat(name, dir_fd=folder).st_mode
    except FileNotFoundError:
        return 0
