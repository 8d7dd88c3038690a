"""Finds backends by their names, without importing them: our own, and the entry points of other packages.

Entry points are slow to scan, so they are read only for a name that is not ours.
"""

from __future__ import annotations

from functools import cache

from .model import AUTO, CONSUL, ETCD, ROUTED, SWARM

ENTRY_POINT_GROUP = "overweave.backends"
BUILT_IN_BACKENDS = {
    # Until facts are gathered, `auto` counts as a cluster store.
    **dict.fromkeys((AUTO, CONSUL, ETCD), "overweave.backends.cluster_store.backend:BACKEND"),
    ROUTED: "overweave.backends.routed.backend:BACKEND",
    SWARM: "overweave.backends.swarm.backend:BACKEND",
}
HOST_QUESTIONS = (
    "overweave.backends.cluster_store.host_facts:QUESTIONS",
    "overweave.backends.routed.host_facts:QUESTIONS",
)
"""What the backends ask each host, whichever of them runs."""
DATA_PATHS = (
    "overweave.network.driver.data_path:OVERLAY_DRIVER",
    "overweave.backends.routed.data_path:DATA_PATH",
)
"""The ways to carry packets between hosts. The first is the default."""


@cache
def list_installed_backends() -> dict[str, str]:
    """Return the import paths of the built-in backends and of those from other packages."""
    from importlib.metadata import entry_points

    others = (point for point in entry_points(group=ENTRY_POINT_GROUP) if point.name not in BUILT_IN_BACKENDS)
    return BUILT_IN_BACKENDS | {point.name: point.value for point in others}


def find_backend_path(name: str) -> str:
    """Return the import path of a backend, or "" if there is none of this name."""
    return BUILT_IN_BACKENDS.get(name) or list_installed_backends().get(name, "")
