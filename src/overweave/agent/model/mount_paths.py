"""Says where on a host a project's mounts lie, and what kind of data a key names."""

from __future__ import annotations

import os
import zlib
from typing import TYPE_CHECKING

from .data_keys import ANONYMOUS, parse_key
from .placement import ProjectRecord

if TYPE_CHECKING:
    pass


def is_within(path: str, folder: str) -> bool:
    return path == folder or path.startswith(f"{folder}/")


def list_parents(*paths: str) -> set[str]:
    """Return the folders above some paths, without the root and the current folder."""
    split = (path.split("/") for path in paths)
    return {"/".join(parts[:count]) for parts in split for count in range(1, len(parts))} - {""}


def get_relocated_paths(record: ProjectRecord) -> dict[str, str]:
    """Return the host's path for each mounted one that is not below the project's folder, as in an adopted
    project. The stored key has nothing to do with the pins of addresses."""
    return record["pins"]


def locate_mount(record: ProjectRecord, source: str) -> str:
    """Return the host's path for a mount's source: a path relative to the project, to ~, or an absolute
    one."""
    relocated = get_relocated_paths(record)
    for path, target in sorted(relocated.items(), reverse=True):
        if is_within(source, path):
            return target + source[len(path) :]
    base = record["folder"] if is_within(source, "..") else relocated.get(".", record["folder"])
    return os.path.normpath(os.path.join(base, source))


def is_host_path(key: str) -> bool:
    """Return whether some data is at a path of the host, outside the project."""
    return parse_key(key).path.startswith(("/", "~"))


def is_anonymous(key: str) -> bool:
    return parse_key(key).kind == ANONYMOUS


def make_volume_name(project: str, key: str) -> str:
    """Return the name that an anonymous volume gets when it moves."""
    return f"{project}_{parse_key(key).service}_{zlib.crc32(key.encode()):08x}"
