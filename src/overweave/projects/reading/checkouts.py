"""Tells what the user has set on a file from what the checkout has given to all of them."""

from __future__ import annotations

import hashlib
import os
import socket
import stat
from pathlib import Path
from typing import NamedTuple

from overweave.agent.model.shipping import GROUP, MODE, OTHERS_WRITE, OWNER


class CheckoutDefaults(NamedTuple):
    """What a file has if nobody has run `chown` or `chmod` on it. ``writers`` are bits of `OTHERS_WRITE`, and
    the ``key`` stands for the machine, the user and the folder."""

    key: str
    owners: tuple[int, ...]
    groups: tuple[int, ...]
    writers: int

    def list_chosen(self, info: os.stat_result) -> str:
        """Return the aspects in which a file differs from these."""
        return (
            MODE * (info.st_mode & OTHERS_WRITE != self.writers)
            + OWNER * (info.st_uid not in self.owners)
            + GROUP * (info.st_gid not in self.groups)
        )


def read_checkout_defaults(compose_file: Path) -> CheckoutDefaults:
    """Return those of the checkout that has this file. The process's own umask would not do: a CI runner
    checks out with another one than it gives its jobs."""
    info = compose_file.stat()
    place = f"{os.geteuid()}@{socket.gethostname()}:{compose_file.parent.resolve()}"
    return CheckoutDefaults(
        key=hashlib.sha256(os.fsencode(place)).hexdigest()[:8],
        owners=(info.st_uid, os.geteuid()),
        groups=(info.st_gid, os.getegid()),
        # No umask makes a Compose file executable. `chmod -R 777` does.
        writers=0 if info.st_mode & stat.S_IXUSR else info.st_mode & OTHERS_WRITE,
    )
