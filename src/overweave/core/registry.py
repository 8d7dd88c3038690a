"""Finds backends by their names, without importing them.

A backend is a folder of `backends/` whose `backend.py` has it as ``BACKEND``, or an entry point of another
package. Entry points are slow to scan, so they are read only for a name that no folder has.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path

from .model import AUTO, CONSUL, ETCD

ENTRY_POINTS = "overweave.backends"
FOLDERS = dict.fromkeys((AUTO, CONSUL, ETCD), "cluster_store")
"""Names that differ from their folder's. Until facts are gathered, ``auto`` counts as a cluster store."""


@cache
def built_in() -> dict[str, str]:
    """The place of each backend of this package, as ``module:name``."""
    found = {path.parent.name for path in Path(__file__).parents[1].glob("backends/*/backend.py")}
    folders = FOLDERS | {name: name for name in sorted(found - {*FOLDERS.values()})}
    return {name: f"overweave.backends.{folder}.backend:BACKEND" for name, folder in folders.items()}


@cache
def installed() -> dict[str, str]:
    """As `built_in`, and those of other packages."""
    from importlib.metadata import entry_points

    others = (point for point in entry_points(group=ENTRY_POINTS) if point.name not in built_in())
    return built_in() | {point.name: point.value for point in others}


def find(name: str) -> str:
    """The place of a backend; "" if there is none of this name."""
    return built_in().get(name) or installed().get(name, "")


def list_data_paths() -> list[str]:
    """Return the place of each data path that a backend of this package defines, as ``module:name``."""
    files = sorted(Path(__file__).parents[1].glob("backends/*/data_path.py"))
    return [f"overweave.backends.{file.parent.name}.data_path:DATA_PATH" for file in files]
