"""Keeps each peer's last list of containers in /run, so that a restart of the agent forgets no name.

A file has the list as the peer sent it, or is empty for a peer that is down. Its time is when that was last
known to be true.
"""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING

from .routed_errors import RUN_FOLDER
from .routed_peers import KEEP_SECONDS

if TYPE_CHECKING:
    from .routed_config import Member

FOLDER = f"{RUN_FOLDER}/peers"


def create_folder() -> bool:
    """Create the folder, and say whether it is new. Agents of format 1 had none."""
    try:
        os.mkdir(FOLDER)
    except OSError as e:
        return not isinstance(e, FileExistsError)
    return True


def save_list(peer: Member, body: bytes) -> None:
    path = _find_path(peer)
    try:
        with open(f"{path}.new", "wb") as file:
            file.write(body)
        os.replace(f"{path}.new", path)
    except OSError:
        # As on a full /run. An outdated list would give an address the rights of its last owner.
        for outdated in (path, f"{path}.new"):
            with contextlib.suppress(OSError):
                os.unlink(outdated)


def confirm_list(peer: Member) -> None:
    with contextlib.suppress(OSError):
        os.utime(_find_path(peer))


def load_list(peer: Member) -> tuple[bytes, float] | None:
    """Return a saved list, and for how many more seconds it counts. None if there is none that counts."""
    try:
        with open(_find_path(peer), "rb") as file:
            age = time.time() - os.fstat(file.fileno()).st_mtime
            return (file.read(), KEEP_SECONDS - age) if abs(age) < KEEP_SECONDS else None
    except OSError:
        return None


def _find_path(peer: Member) -> str:
    """With the address, because a slice may be given to another machine."""
    return f"{FOLDER}/{peer.number}-{peer.address}"
