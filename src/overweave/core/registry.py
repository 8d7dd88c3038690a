"""Finds backends by their names, without importing them.

A backend is a folder of `backends/` whose `backend.py` has it as ``BACKEND``, or an entry point of another
package. Entry points are slow to scan, so they are read only for a name that no folder has.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path

from .model import AUTO, CONSUL, ETCD

ENTRY_POINT_GROUP = "overweave.backends"
FOLDER_BY_BACKEND = dict.fromkeys((AUTO, CONSUL, ETCD), "cluster_store")
"""Names that differ from their folder's. Until facts are gathered, ``auto`` counts as a cluster store."""


@cache
def list_built_in_backends() -> dict[str, str]:
    """Return the import path of each backend of this package, as ``module:name``."""
    found = {path.parent.name for path in Path(__file__).parents[1].glob("backends/*/backend.py")}
    folders = FOLDER_BY_BACKEND | {name: name for name in sorted(found - {*FOLDER_BY_BACKEND.values()})}
    return {name: f"overweave.backends.{folder}.backend:BACKEND" for name, folder in folders.items()}


@cache
def list_installed_backends() -> dict[str, str]:
    """Return the import paths of the built-in backends and of those from other packages."""
    from importlib.metadata import entry_points

    others = (
        point for point in entry_points(group=ENTRY_POINT_GROUP) if point.name not in list_built_in_backends()
    )
    return list_built_in_backends() | {point.name: point.value for point in others}


def find_backend_path(name: str) -> str:
    """Return the import path of a backend, or "" if there is none of this name."""
    return list_built_in_backends().get(name) or list_installed_backends().get(name, "")


def list_backend_objects(module: str, name: str) -> list[str]:
    """Return the import path of the object ``name``, for each built-in backend that has this module."""
    files = sorted(Path(__file__).parents[1].glob(f"backends/*/{module}.py"))
    return [f"overweave.backends.{file.parent.name}.{module}:{name}" for file in files]


def list_data_paths() -> list[str]:
    """Return the import paths of the ways to carry packets between hosts, Docker's overlay driver first."""
    return [
        "overweave.network.driver.data_path:OVERLAY_DRIVER",
        *list_backend_objects("data_path", "DATA_PATH"),
    ]
