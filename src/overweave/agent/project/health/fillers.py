"""Finds the volume that fills the disk of Docker's data root."""

from __future__ import annotations

import os

from overweave.agent.linux.commands import run_command
from overweave.agent.model.host_health import MEGABYTE, Disk

SEARCH_SECONDS = 10
NOTABLE_SHARE = 0.25
"""A volume with less of the disk is not what fills it."""
_SCRIPT = 'cd "$1" && timeout "$2" stdbuf -oL du -x --max-depth=1 "$3" . 2> /dev/null; :'


def name_filling_volume(disk: Disk) -> str:
    """Return which volume has the most of what a disk has run out of; "" if it is not full, or if no volume
    that could be counted in time has much of it."""
    folder = f"{disk.path}/volumes"
    if disk.hangs or not (disk.lacks_space or disk.lacks_inodes) or not os.path.isdir(folder):
        return ""
    # Volumes may have a disk of their own.
    if os.stat(folder).st_dev != os.stat(disk.path).st_dev:
        return ""
    option, total = ("--block-size=1", disk.size) if disk.lacks_space else ("--inodes", disk.inodes)
    try:
        listed = run_command("sh", "-c", _SCRIPT, "sh", folder, str(SEARCH_SECONDS), option)
    except OSError:
        return ""
    rows = (line.partition("\t./") for line in listed.splitlines())
    amount, name = max(((int(n), name) for n, _, name in rows if name and n.isdigit()), default=(0, ""))
    if amount < NOTABLE_SHARE * total:
        return ""
    return f"volume {name} has " + (f"{amount // MEGABYTE} MB" if disk.lacks_space else f"{amount} files")
