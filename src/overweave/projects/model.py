"""A project as `up` needs it. Unlike a `ComposeProject`, it holds secrets, so it is never printed."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Any

from overweave.core.compose import ComposeProject
from overweave.core.frozen import frozen
from overweave.inventory.compose.placement import Dependency

from .local_files import Tree
from .remote import RemoteProject
from .variables import ProjectVariables

JOB_CONDITION, HEALTH_CONDITION = "service_completed_successfully", "service_healthy"
ENV_FILE, OVERRIDE_FILE, GUARD_FILE = ".env", "compose.overweave.yaml", "compose.override.yml"
RENAMED = {name: f"{name}.original" for name in (ENV_FILE, OVERRIDE_FILE, GUARD_FILE)}
"""On the hosts, these names are ours, and the copies of the user's files get others."""


@dataclass(frozen=True, repr=False)
class Mount:
    """An entry of a service's ``volumes``.

    - ``key``: ``volume:NAME``, ``path:PATH``, or "" for anything else.
    - ``scope``: how the ``tree`` of a relative path is shipped; "" for other mounts.
    """

    written: Mapping[str, Any]
    key: str
    scope: str
    tree: Tree


@dataclass(frozen=True, repr=False)
class Build:
    """How an image is built. The paths of ``files`` are relative to the project."""

    service: str
    digest: str
    files: Tree
    variables: frozenset[str]


@dataclass(frozen=True, repr=False)
class Service:
    """An active service. All paths are relative to the project, unless they are a host's own.

    - ``inputs``: the files that Compose reads for it, and ``attached`` those of its secrets and configs.
    - ``variables``: those that its environment needs, and ``environment`` what its files write into that.
    - ``settings``, ``content``: see `Started`.
    """

    image: str
    platform: str
    always_pulls: bool
    replicas: int
    dependencies: Mapping[str, Dependency]
    links: list[str]
    mounts: Mapping[str, Mount]
    env_files: list[dict[str, Any]]
    inputs: Tree
    attached: Mapping[str, Tree]
    variables: frozenset[str]
    environment: Mapping[str, object]
    has_build: bool
    borrows_volumes: bool
    has_fixed_address: bool
    settings: str
    content: str
    labels: Mapping[str, str]
    networks: tuple[str, ...]
    is_in_host_network: bool

    def get_mount_key(self, target: str) -> str:
        return self.mounts[target].key if target in self.mounts else ""

    @property
    def socket_targets(self) -> list[str]:
        """Where it mounts Docker's socket."""
        return [target for target, mount in self.mounts.items() if mount.key.endswith("/docker.sock")]


@frozen
class Storage:
    """A volume or folder that may hold data, the services that use it, and each one's writable targets."""

    services: tuple[str, ...]
    mounts: tuple[tuple[str, str], ...]

    @property
    def is_writable(self) -> bool:
        return bool(self.mounts)

    @property
    def writers(self) -> set[str]:
        return {service for service, _ in self.mounts}

    @property
    def users(self) -> tuple[str, ...]:
        """The services, with those that write first."""
        return tuple(sorted(self.services, key=lambda name: name not in self.writers))


@dataclass(frozen=True, repr=False)
class Bundle:
    """Everything that is shipped for a project.

    - ``files``: the Compose files in their order; ``documents`` also has those that they include.
    - ``folder``: the parts of the project's path on this machine.
    - ``builds``: by image.
    - ``storage``: by the keys of `ProjectRecord.data`.
    - ``fleet_socket``: the services that get it; None if the hosts' record decides.
    - ``socket_option``: those that --fleet-socket adds; an empty list takes it from all.
    """

    summary: ComposeProject
    remote: RemoteProject
    folder: tuple[str, ...]
    files: list[str]
    documents: Tree
    profiles: list[str]
    variables: ProjectVariables
    services: Mapping[str, Service]
    inactive: list[str]
    builds: Mapping[str, Build]
    storage: Mapping[str, Storage]
    notes: list[str]
    fleet_socket: tuple[str, ...] | None = None
    socket_option: list[str] | None = None

    @property
    def name(self) -> str:
        return self.summary.name

    @cached_property
    def waves(self) -> list[list[str]]:
        """The services in groups, each of which depends only on earlier ones."""
        sorter = TopologicalSorter({name: service.dependencies for name, service in self.services.items()})
        sorter.prepare()
        waves = []
        while ready := sorted(sorter.get_ready()):
            waves.append(ready)
            sorter.done(*ready)
        return waves

    def digest_variables(self, name: str) -> dict[str, str]:
        """Return a digest of each variable that a service gets, or that the files use outside any
        environment."""
        service = self.services[name]
        values = self.variables.get_values({*service.variables, *self.variables.common})
        return {
            key: self.variables.compute_digest(key, values.get(key), service.environment.get(key))
            for key in sorted({*values, *service.environment})
        }

    def find_awaited(self, *conditions: str) -> set[str]:
        """Return the services on which others depend with one of these conditions."""
        return {
            name
            for service in self.services.values()
            for name, needed in service.dependencies.items()
            if needed.condition in conditions
        }
