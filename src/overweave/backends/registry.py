"""Finds a backend by its name."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from importlib import import_module

from overweave.core.model import AUTO, CONSUL, ETCD, SWARM, Fleet
from overweave.core.protocols import Progress
from overweave.overlay.backend import Backend
from overweave.remote.facts.host import HostFacts

from .choice import choose_backend

MODULES = {
    SWARM: "overweave.backends.swarm.backend",
    # Until the hosts have been asked, a fleet counts as one with a store.
    **dict.fromkeys((AUTO, CONSUL, ETCD), "overweave.backends.cluster_store.backend"),
}
"""Each has a `Backend` as ``BACKEND``, and is imported only if a fleet uses it."""
ANNOUNCED = {ETCD: "the overlay has a store in etcd", SWARM: "the overlay uses Docker's own swarm mode"}


@cache
def named(name: str) -> Backend:
    backend: Backend = import_module(MODULES[name]).BACKEND
    return backend


def chosen(fleet: Fleet, hosts: Mapping[str, HostFacts], progress: Progress | None) -> Fleet:
    """The fleet with the backend that ``auto`` stands for."""
    if fleet.backend != AUTO:
        return fleet
    name, why = choose_backend(fleet, hosts)
    if progress and name in ANNOUNCED:
        progress("", f"{ANNOUNCED[name]}: {why}")
    return replace(fleet, backend=name)
