"""Reads the kernel's table of mounts."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

ESCAPE = re.compile(r"\\([0-7]{3})")


class Mount(NamedTuple):
    """A mounted file system. ``is_read_only`` is about all of it, whatever this one mount allows.
    ``is_deleted`` means that the folder which was mounted has been removed since. ``root`` is that
    folder's path within the file system."""

    point: str = "/"
    kind: str = ""
    device: str = ""
    is_read_only: bool = False
    is_deleted: bool = False
    root: str = "/"

    def locate(self, path: str) -> tuple[str, str]:
        """Return the device and the path in its file system to which a path leads through this mount."""
        return self.device, os.path.normpath(os.path.join(self.root, os.path.relpath(path, self.point)))


def unescape_path(field: str) -> str:
    """Return the path in a field of the table of mounts, or of fstab."""
    return ESCAPE.sub(lambda match: chr(int(match[1], 8)), field)


def list_mounts(process: int | str = "self") -> list[Mount]:
    """Return the mounts that a process sees. Raises `OSError` if it is gone."""
    mounts = []
    with open(f"/proc/{process}/mountinfo", encoding="utf-8", errors="surrogateescape") as file:
        for fields in map(str.split, file):
            root, point = map(unescape_path, fields[3:5])
            # After an error, ext4 says the latter since Linux 6.15.
            is_read_only = not {"ro", "emergency_ro"}.isdisjoint(fields[-1].split(","))
            kind = fields[fields.index("-") + 1]
            mounts.append(Mount(point, kind, fields[2], is_read_only, root.endswith("//deleted"), root))
    return mounts


def find_mount(path: str, mounts: Sequence[Mount] = ()) -> Mount:
    """Return the mount that has a path, or would get it, among these or else this process's own."""
    found = Mount()
    for mount in mounts or list_mounts():
        if f"{path}/".startswith(f"{mount.point.rstrip('/')}/") and len(mount.point) >= len(found.point):
            found = mount
    return found
