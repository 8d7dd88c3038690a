"""Where the inventory of a command is. Reads none, and so needs no slow imports."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

VARIABLE = "OVERWEAVE_INVENTORY"
LAB = Path("inventory/lab.yml")
OWN = Path("inventory/overweave.yml")
"""The inventory that `fab init` writes."""
NAMED_LABS = "inventory/lab-*.yml"
"""The inventories that `fab lab.up --name` writes. If there are several labs, the user has to choose."""
STDIN = "-"
VAGRANT = "vagrant:"
"""Selects the machines of vagrant/ in place of an inventory. A file after it has the other settings."""


def file_of(hosts: Sequence[str], file: str | None = None, *, may_be_lab: bool = True) -> Path | None:
    """The file that `fleet.fleet` reads. None if it needs no inventory, or one that is not a file."""
    source = file or os.environ.get(VARIABLE)
    if source == STDIN:
        return None
    if source:
        path = source.removeprefix(VAGRANT)
        return Path(path).expanduser() if path else None
    if hosts:
        return None
    return (above(LAB) if may_be_lab else None) or above(OWN)


def above(file: Path) -> Path | None:
    here = Path.cwd()
    return next((path for folder in (here, *here.parents) if (path := folder / file).is_file()), None)
