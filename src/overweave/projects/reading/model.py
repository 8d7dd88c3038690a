"""A project as `up` needs it. Unlike a `ComposeProject`, it holds secrets, so it is never printed."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Any, NamedTuple

from overweave.agent.model.data_keys import (
    make_volume_key,
    parse_key,
)
from overweave.agent.model.needs import Inputs, Ports
from overweave.agent.model.shipping import READ_ONLY
from overweave.core.compose import ComposeProject, WantedVisits
from overweave.core.frozen import frozen
from overweave.inventory.compose.placement import Dependency
from overweave.inventory.compose.storage import NamedVolume
from overweave.inventory.compose.text import ComposeError
from overweave.projects.survey.remote import RemoteProject

from .local_files import Tree, list_signatures, select_below
from .variables import ProjectVariables, Use

JOB_CONDITION, HEALTH_CONDITION = "service_completed_successfully", "service_healthy"
ENV_FILE, OVERRIDE_FILE, GUARD_FILE = ".env", "compose.overweave.yaml", "compose.override.yml"
RENAMED = {name: f"{name}.original" for name in (ENV_FILE, OVERRIDE_FILE, GUARD_FILE)}
"""On the hosts, these names are ours, and the copies of the user's files get others."""
ADOPTED_FILE = "compose.adopted.yaml"
"""The Compose file of the release before an adoption."""


@dataclass(frozen=True, repr=False)
class Mount:
    """An entry of a service's ``volumes``.

    - ``key``: that of a volume or a path, as in `DataKey`, or "" for anything else.
    - ``scope``: how the ``tree`` of a relative path is shipped; "" for other mounts.
    - ``is_resolved``: the key is that of the path to which the written one leads by a link.
    - ``volume``: what Compose creates for it. One that is bound to a folder has that folder's key.
    """

    written: Mapping[str, Any]
    key: str
    scope: str
    tree: Tree
    is_resolved: bool = False
    volume: NamedVolume | None = field(default=None, repr=False)

    @property
    def source_key(self) -> str:
        """The key of what Compose gives the container: a volume's own, unless its folder is shipped."""
        return make_volume_key(self.volume.name) if self.volume and not self.scope else self.key

    @property
    def path(self) -> str:
        """The mounted path; "" if it is a volume."""
        return parse_key(self.key).path

    @property
    def is_private(self) -> bool:
        """Whether it has `:Z`, with which Docker labels it for one container alone."""
        options = ",".join(self.written.get("options", ())).split(",")
        return "Z" in (*options, (self.written.get("bind") or {}).get("selinux"))


class PullPolicy(NamedTuple):
    """A `pull_policy`: always, missing, never, build, or "" for none. After ``max_age`` seconds, the
    registry is asked again."""

    name: str = ""
    max_age: float = math.inf

    @property
    def may_pull(self) -> bool:
        return self.name not in ("never", "build")

    @property
    def prefers_pull(self) -> bool:
        """Whether an image that could be built is to come from the registry."""
        return self.name in ("always", "missing")


@dataclass(frozen=True, repr=False)
class Build:
    """How an image is built. The paths of ``files`` are relative to the project.

    - ``images``: the service's, and the further tags.
    - ``variables``: those that it takes by name. The ``uses`` also have those in its definition.
    - ``bases``: the images that go into it. Compose itself builds those that are its ``contexts``.
    - ``has_own_base``: the project builds one of the others, so no registry has all bases.
    - ``is_volatile``: the digest does not cover its sources, so only the builder's cache can tell.
    - ``buildkit_feature``: something in it that the classic builder lacks, or "".
    - ``error``: why it can't be built. That does not matter if the image is pulled.
    - ``former``: the same build with the digest and the files that earlier versions had for it.
    """

    service: str
    images: tuple[str, ...]
    digest: str
    files: Tree
    variables: frozenset[str]
    uses: tuple[Use, ...]
    policy: PullPolicy
    bases: tuple[str, ...]
    contexts: tuple[str, ...]
    is_volatile: bool
    buildkit_feature: str
    platforms: tuple[str, ...]
    error: ComposeError | None
    has_own_base: bool = False
    former: Build | None = None


class Obstacle(NamedTuple):
    """Why a service stops first: a ``subject`` and its ``predicate``. An ``edit`` of its definition removes
    that, or `order: start-first` if a ``condition`` holds, or both together. It has neither if nothing
    should."""

    predicate: str
    edit: str = ""
    condition: str = ""
    subject: str = "it"


@frozen
class UpdateConfig:
    """A service's `update_config`, and what else its definition says about two copies of it.

    ``has_health_check`` is None if its image decides. The ``obstacles`` forbid a second copy.
    Each copy takes one port of each of the ``port_ranges``.
    """

    order: str
    parallelism: int
    delay: float
    monitor: float
    failure_action: str
    has_health_check: bool | None
    has_stop_hooks: bool
    has_devices: bool
    obstacles: tuple[Obstacle, ...]
    port_ranges: tuple[Ports, ...]

    @property
    def may_go_back(self) -> bool:
        """Whether the user has said that the former version can run on what the new one has written."""
        return self.order == "start-first" or self.failure_action == "rollback"


@dataclass(frozen=True, repr=False)
class Service:
    """An active service. All paths are relative to the project, unless they are a host's own.

    - ``body``: its entry in the loader's model.
    - ``inputs``: the files that Compose reads for it, and ``attached`` those of its secrets and configs.
    - ``attachment_targets``: the file of each of those, by its path in a container; "" if it is inline.
    - ``variables``: those that its environment needs, and ``environment`` what its files write into that.
    - ``uses``: those and all others in its definitions, and ``resource_variables`` those in its configs and
      volumes.
    - ``settings``, ``content``: see `Started`.
    - ``volume_images``: by target.
    - ``protocols``: the `app_protocol` of its container's ports.
    - ``host_paths``: those that its host must have. Compose reads the ``host_inputs`` there.
    - ``calls_host``: it can reach its host's ports under a name. ``numbers`` are those in its settings.
    """

    body: Mapping[str, Any]
    image: str
    platform: str
    pull_policy: PullPolicy
    volume_images: Mapping[str, str]
    hook_images: tuple[str, ...]
    replicas: int
    dependencies: Mapping[str, Dependency]
    links: list[str]
    mounts: Mapping[str, Mount]
    tmpfs_targets: tuple[str, ...]
    env_files: list[dict[str, Any]]
    inputs: Tree
    attached: Mapping[str, Tree]
    attachment_targets: Mapping[str, str]
    variables: frozenset[str]
    uses: tuple[Use, ...]
    resource_variables: frozenset[str]
    environment: Mapping[str, object]
    has_build: bool
    borrows_volumes: bool
    has_fixed_address: bool
    settings: str
    content: str
    labels: Mapping[str, str]
    networks: tuple[str, ...]
    is_in_host_network: bool
    ports: tuple[Ports, ...]
    protocols: Mapping[str, str]
    container_name: str
    host_paths: frozenset[str]
    host_inputs: tuple[str, ...]
    external_volumes: tuple[str, ...]
    calls_host: bool
    numbers: frozenset[str]
    update: UpdateConfig

    @property
    def used_variables(self) -> set[str]:
        return {name for use in self.uses for name in use.names}

    @property
    def input_arguments(self) -> Inputs:
        """What a host needs to compute `Started.inputs`."""
        return {"paths": self.host_inputs, "images": list(self.volume_images.values())}

    @property
    def socket_targets(self) -> list[str]:
        """Where it mounts Docker's socket."""
        return [target for target, mount in self.mounts.items() if mount.key.endswith("/docker.sock")]


@frozen
class Storage:
    """A volume or folder that may hold data, the services that use it, and each one's writable targets.

    The ``seeds`` are writable mounts of a text file that the user has. That is a setting, of which each host
    can have a copy, until a service writes to it.
    """

    services: tuple[str, ...]
    mounts: tuple[tuple[str, str], ...]
    seeds: tuple[tuple[str, str], ...] = ()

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
    - ``depth``: how many folders above the project's its paths go.
    - ``inactive``: all other services of the files. The ``unselected`` ones among them are left as they are.
    - ``needs``: all entries of `depends_on`, also those of unselected services.
    - ``owners``: the services whose namespaces or volumes others have.
    - ``resources``: the keys of each section such as `volumes:`.
    - ``builds``: by each name of their images, with the bases first.
    - ``storage``: by the keys of `ProjectRecord.data`.
    - ``has_jobs_section``: the files have `jobs:`, which no host may see.
    - ``fleet_socket``: the services that get it; None if the hosts' record decides.
    - ``socket_option``: those that --fleet-socket adds; an empty list takes it from all.
    - ``visits``: what the inventory says of them; None if the hosts' record decides.
    - ``divided``: the written number of replicas of each service that has only its share for one host.
    - ``withheld``: the secrets of the inventory's other entries, which no host may get or keep.
    - ``missing_env_files``: those of included projects that Compose would read if they were there.
    - ``missing``: why the project does not have each mounted file that a host has got, as in `NamedPaths`.
      ``lacking`` describes those that stay a part of the release, without their contents.
    - ``parts``: the projects from which a kept one was put together. Only these have its Compose files.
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
    unselected: list[str]
    depth: int
    needs: list[tuple[str, Dependency]]
    owners: frozenset[str]
    resources: Mapping[str, Collection[str]]
    builds: Mapping[str, Build]
    storage: Mapping[str, Storage]
    notes: list[str]
    has_jobs_section: bool = False
    fleet_socket: tuple[str, ...] | None = None
    socket_option: list[str] | None = None
    visits: WantedVisits | None = None
    divided: Mapping[str, int] = field(default_factory=dict)
    withheld: Collection[str] = ()
    missing_env_files: Collection[str] = ()
    missing: Mapping[str, str] = field(default_factory=dict)
    lacking: Tree = field(default_factory=dict)
    parts: tuple[Bundle, ...] = ()

    @property
    def name(self) -> str:
        return self.summary.name

    @property
    def path(self) -> str:
        return f"/{'/'.join(self.folder)}"

    @cached_property
    def waves(self) -> list[list[str]]:
        """The services in groups, each of which depends only on earlier ones."""
        sorter = TopologicalSorter(
            {name: s.dependencies.keys() & self.services.keys() for name, s in self.services.items()}
        )
        sorter.prepare()
        waves = []
        while ready := sorted(sorter.get_ready()):
            waves.append(ready)
            sorter.done(*ready)
        return waves

    def list_parts(self, services: Collection[str]) -> list[Bundle]:
        """Return the parts that have any of these services, or else the first."""
        having = [part for part in self.parts if part.services.keys() & services] or self.parts[:1]
        return [replace(part, fleet_socket=self.fleet_socket) for part in having] or [self]

    def digest_sources(self, name: str) -> str:
        """Return a digest of the files that a service only reads; "" if it has none."""
        service = self.services[name]
        mounts = (mount for mount in service.mounts.values() if mount.scope == READ_ONLY)
        trees = {**{mount.path: mount.tree for mount in mounts}, **service.attached}
        signatures = {
            path: list_signatures(select_below(self.lacking, path) | tree) for path, tree in trees.items()
        }
        return self.variables.compute_digest(signatures) if trees else ""

    def digest_volumes(self, name: str) -> str:
        """Return a digest of what a service's volumes are created with."""
        mounts = self.services[name].mounts.values()
        return self.variables.compute_digest(
            [
                (m.key, m.volume.driver, sorted(m.volume.options.items()) * (not m.path))
                for m in mounts
                if m.volume
            ]
        )

    def list_images(self) -> list[str]:
        """Return all images that services or builds use."""
        images = {image for build in self.builds.values() for image in (*build.images, *build.bases)}
        for service in self.services.values():
            images.update((service.image, *service.volume_images.values(), *service.hook_images))
        return sorted(images - {""})

    def find_optional(self) -> set[str]:
        """Return the services on which others depend, all with ``required: false``."""
        return {name for name, _ in self.needs} - {name for name, needed in self.needs if needed.required}

    def digest_variables(self, name: str) -> dict[str, str]:
        """Return a digest of each variable that a service uses."""
        service = self.services[name]
        variables = next((part for part in self.parts if name in part.services), self).variables
        values = variables.get_values({*service.used_variables, *variables.common})
        return {
            key: self.digest_variable(name, key, values.get(key))
            for key in sorted({*values, *service.environment})
        }

    def digest_variable(self, name: str, key: str, value: str | None) -> str:
        """Return the digest that a service's variable has with this value; None if it is not set."""
        variables = next((part for part in self.parts if name in part.services), self).variables
        return variables.compute_digest(key, value, self.services[name].environment.get(key))

    def find_awaited(self, *conditions: str) -> set[str]:
        """Return the services on which others depend with one of these conditions."""
        return {name for name, needed in self.needs if needed.condition in conditions}
