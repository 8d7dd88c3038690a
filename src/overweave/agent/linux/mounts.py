"""Reads the kernel's table of mounts."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

ESCAPE = re.compile(r"\\([0-7]{3})")


class Mount(NamedTuple):
    """A mounted file system. ``is_read_only`` is about all of it, whatever this one mount allows.
    ``is_deleted`` means that the folder which was mounted has been removed since."""

    point: str = "/"
    kind: str = ""
    device: str = ""
    is_read_only: bool = False
    is_deleted: bool = False


def list_mounts(process: int | str = "self") -> list[Mount]:
    """Return the mounts that a process sees. Raises `OSError` if it is gone."""
    mounts = []
    with open(f"/proc/{process}/mountinfo", encoding="utf-8", errors="surrogateescape") as file:
        for fields in map(str.split, file):
            point = ESCAPE.sub(lambda match: chr(int(match[1], 8)), fields[4])
            # After an error, ext4 says the latter since Linux 6.15.
            is_read_only = not {"ro", "emergency_ro"}.isdisjoint(fields[-1].split(","))
            kind = fields[fields.index("-") + 1]
            mounts.append(Mount(point, kind, fields[2], is_read_only, fields[3].endswith("//deleted")))
    return mounts


def find_mount(path: str, mounts: Sequence[Mount] = ()) -> Mount:
    """Return the mount that has a path, or would get it, among these or else this process's own."""
    found = Mount()
    for mount in mounts or list_mounts():
        if f"{path}/".startswith(f"{mount.point.rstrip('/')}/") and len(mount.point) >= len(found.point):
            found = mount
    return found
