"""Finds a backend by its name."""

from __future__ import annotations

from functools import cache
from importlib import import_module

from overweave.core.model import SWARM
from overweave.overlay.backend import Backend


@cache
def named(name: str) -> Backend:
    backend: Backend = import_module(
        f"{__package__}.{'swarm' if name == SWARM else 'cluster_store'}.backend"
    ).BACKEND
    return backend
