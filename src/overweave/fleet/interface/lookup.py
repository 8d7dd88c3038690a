"""Finds the backend of a fleet, and the data path of a network."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from pkgutil import resolve_name
from typing import TYPE_CHECKING

from overweave.core import registry
from overweave.core.errors import Refused
from overweave.core.model import AUTO, Fleet
from overweave.core.protocols import Progress
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

if TYPE_CHECKING:
    from .backend import Backend
    from .checks import Needs
    from .control_plane import ControlPlane
    from .data_path import DataPath

BACKEND_CHOOSER_PATH = "overweave.backends.choice:resolve_auto_backend"
"""The function that chooses a backend for ``auto``. It is imported by name, because the backends depend on
this package."""


def backend_of(fleet: Fleet) -> Backend:
    """Return the backend that runs a fleet's network."""
    return _load_backend(fleet.backend)


@cache
def _load_backend(name: str) -> Backend:
    backend: Backend = resolve_name(registry.find_backend_path(name))
    return backend


def describe_control_plane(facts: FleetFacts) -> ControlPlane:
    """Return the state of the fleet's control plane, computed once for these facts."""
    return facts.derive(backend_of(facts.fleet).describe)


def list_needs(facts: FleetFacts) -> Needs:
    """Return what the fleet's backend needs of its hosts, computed once for these facts."""
    return facts.derive(backend_of(facts.fleet).checks.list_needs)


def with_backend(fleet: Fleet, hosts: Mapping[str, HostFacts], progress: Progress | None = None) -> Fleet:
    """Return the fleet with the backend setting "auto" resolved to a concrete backend, and with roles such
    as Swarm manager assigned to its hosts."""
    if fleet.backend == AUTO:
        fleet = resolve_name(BACKEND_CHOOSER_PATH)(fleet, hosts, progress)
    _refuse_backend_mismatch(fleet, hosts)
    return backend_of(fleet).assign_roles(fleet, hosts)


def _refuse_backend_mismatch(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> None:
    """Raise `Refused` if the existing network is routed and the backend uses Docker's overlay driver, or the
    other way round. No task may mistake one kind for the other."""
    name, kind = fleet.network.name, backend_of(fleet).data_path.kind
    other_paths = [path for path in load_data_paths() if path.kind != kind]
    for host in hosts.values():
        if found := next((path for path in other_paths if path.carries_network(host, name)), None):
            raise Refused(
                f"network {name} is {found.kind}, and keeps its backend",
                host=host.name,
                hint="name no backend; or deploy another --network with its own --subnet beside it",
            )


def no_store(fleet: Fleet) -> Refused:
    """Return the error for a task that needs a key-value store when the fleet's backend has none."""
    backend = backend_of(fleet)
    return Refused(
        f"these hosts are in a {backend.traits.noun}, which has no store",
        hint=backend.traits.instead_of_store,
    )


@cache
def load_data_paths() -> tuple[DataPath, ...]:
    """Return all built-in data paths. A host may have several, whichever backend the fleet uses."""
    return tuple(map(resolve_name, registry.DATA_PATHS))


def find_data_path(network: NetworkFact) -> DataPath:
    """Return the `DataPath` that carries an existing network's packets; Docker's overlay driver by
    default."""
    paths = load_data_paths()
    return next((path for path in paths if path.owns_network(network)), paths[0])


def find_subnet_manager(fleet: Fleet) -> str:
    """Return the name of another program that manages the wanted subnet, or "" if there is none."""
    return next(filter(None, (path.find_subnet_manager(fleet) for path in load_data_paths())), "")


def serves_other_network(host: HostFacts, network: str) -> bool:
    """Return whether a host runs Overweave's network services, such as the routed agent, for a network other
    than ``network``."""
    return any(
        path.is_installed(host) and not path.carries_network(host, network) for path in load_data_paths()
    )
