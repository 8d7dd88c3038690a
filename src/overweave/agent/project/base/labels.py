"""Reads and sets SELinux's labels, which decide what files a confined container may open."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

SELINUX_LABEL = "security.selinux"
UNCHOSEN_TYPES = (b"var_t", b"default_t", b"unlabeled_t", b"container_var_lib_t")
"""What a file gets below /srv, on a new disk, and among Docker's own files. Any other was chosen."""
TYPES_BY_NAME = {"tmp": b"tmp_t", "run": b"var_run_t"}
"""What the policy gives to a new folder of such a name, and so to all that is made in it."""


def has_selinux() -> bool:
    return os.path.exists("/sys/fs/selinux/enforce")


def read_label(path: str) -> bytes:
    """Return a file's label, or nothing."""
    with contextlib.suppress(OSError):
        return os.getxattr(path, SELINUX_LABEL, follow_symlinks=False)
    return b""


def write_label(path: str, label: bytes) -> bool:
    """Label a file, and return whether that was possible. A disk may be mounted with one label for all."""
    with contextlib.suppress(OSError):
        os.setxattr(path, SELINUX_LABEL, label, follow_symlinks=False)
        return True
    return False


def copy_label(source: str, target: str) -> None:
    if label := read_label(source):
        write_label(target, label)


def is_unchosen(path: str, names: Iterable[str] = ()) -> bool:
    """Return whether a file has a label by default, or by one of the ``names`` on the way to it."""
    types = (*UNCHOSEN_TYPES, *map(TYPES_BY_NAME.get, names))
    return any(part in types for part in read_label(path).split(b":")[2:3])


def make_folder(path: str, mode: int = 0o777) -> None:
    """Make a folder with a label that nobody has chosen, if its parent has one. The policy gives a folder
    named `tmp` or `run` a type by its name, which would pass for the user's choice."""
    os.mkdir(path, mode)
    if is_unchosen(parent := f"{os.path.dirname(path)}/."):
        copy_label(parent, path)


def make_folders(path: str, mode: int = 0o777) -> None:
    """Do what `make_folder` does for a folder and its parents, as far as they are missing."""
    if not os.path.isdir(path):
        make_folders(os.path.dirname(path), mode)
        try:
            make_folder(path, mode)
        except FileExistsError:
            # Another project's run may have been quicker.
            if not os.path.isdir(path):
                raise
