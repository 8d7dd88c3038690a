"""Fingerprints a copy of data, so that any later write shows."""

from __future__ import annotations

import hashlib
import os
import stat
from typing import TYPE_CHECKING

from overweave.agent.model.placement import TOUCHED, UNTOUCHED
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.files.origins import (
    walk_paths,
)

from .places import Place

if TYPE_CHECKING:
    pass


def compute_fingerprint(top: str) -> str:
    """Return a digest that changes when somebody adds, removes, replaces or writes a file below a path."""
    digest = hashlib.sha256()
    for path in walk_paths(top):
        try:
            info = os.lstat(path)
        except OSError:
            continue
        if stat.S_ISREG(info.st_mode) or (stat.S_ISLNK(info.st_mode) and os.path.isfile(path)):
            line = f"{path[len(top) :]}\0{info.st_ino} {info.st_size} {info.st_mtime_ns}\0"
            digest.update(os.fsencode(line))
    return digest.hexdigest()


def check_seal(project: HostProject, key: str, place: Place) -> tuple[str, str]:
    """Return UNTOUCHED and the checksum of the last copy, if there was one; TOUCHED; or "" without a seal."""
    if not (seal := project.record["details"].get(key, {}).get("seal")):
        return "", ""
    return (UNTOUCHED, seal[1]) if compute_fingerprint(place.path) == seal[0] else (TOUCHED, "")
