"""Keeps each peer's last list of containers in /run, so that a restart of the agent forgets no name.

A file has the list as the peer sent it, or is empty for a peer that is down. Its time is when that was last
known to be true.
"""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING

from overweave.agent.runtime.signed_stream import KEEP_LIST_SECONDS

from .errors import RUN_FOLDER

if TYPE_CHECKING:
    from overweave.agent.model.routed_config import RoutedMember

SAVED_LISTS_FOLDER = f"{RUN_FOLDER}/peers"


def create_saved_lists_folder() -> bool:
    """Create the folder for other hosts' container lists, and return False if it already exists. Its absence
    can reveal an upgrade, since older agents (format 1) had none."""
    try:
        os.mkdir(SAVED_LISTS_FOLDER)
    except OSError as e:
        return not isinstance(e, FileExistsError)
    return True


def save_peer_list(peer: RoutedMember, body: bytes) -> None:
    """Save another host's container list in /run for the agent's next start. If that fails, delete the old
    copy."""
    path = _build_list_path(peer)
    try:
        with open(f"{path}.new", "wb") as file:
            file.write(body)
        os.replace(f"{path}.new", path)
    except OSError:
        # As on a full /run. An outdated list would give an address the rights of its last owner.
        for outdated in (path, f"{path}.new"):
            with contextlib.suppress(OSError):
                os.unlink(outdated)


def touch_peer_list(peer: RoutedMember) -> None:
    """Update the time of a peer's saved list, to mark it as still valid."""
    with contextlib.suppress(OSError):
        os.utime(_build_list_path(peer))


def load_peer_list(peer: RoutedMember) -> tuple[bytes, float] | None:
    """Return a peer's saved list and the seconds until it expires, or None if it is missing or has
    expired."""
    try:
        with open(_build_list_path(peer), "rb") as file:
            age = time.time() - os.fstat(file.fileno()).st_mtime
            return (file.read(), KEEP_LIST_SECONDS - age) if abs(age) < KEEP_LIST_SECONDS else None
    except OSError:
        return None


def _build_list_path(peer: RoutedMember) -> str:
    """Return the path of a peer's saved container list. It includes the address, because a host number may be
    given to another machine."""
    return f"{SAVED_LISTS_FOLDER}/{peer.number}-{peer.address}"
