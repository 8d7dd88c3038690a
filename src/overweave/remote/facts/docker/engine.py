"""The engine of a host: its version, its cluster settings, and its containers, images and networks."""

from __future__ import annotations

import re
from dataclasses import field, replace

from overweave.agent.model.engine_needs import EngineLack
from overweave.agent.model.labels import ROUTED_LABEL, SWARM_TASK_LABEL
from overweave.core.engine_versions import FIRST_SWARM_WITH_NFTABLES, parse_docker_version
from overweave.core.errors import EngineError, EngineSilent
from overweave.core.frozen import frozen
from overweave.core.image_names import normalise_image_name
from overweave.core.model import ETCD, OWN_LABELS, VNIS_OPTION
from overweave.core.protocols import EngineReader, Json, call_ignoring_404
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    require_list,
    require_text,
    require_text_map,
    require_texts,
)
from overweave.remote.facts.swarm.nodes import SwarmMembership, parse_membership

from . import attachments
from .attachments import Attachment
from .containers import pick_primary_name

MANAGED_LABELS = OWN_LABELS | {SWARM_TASK_LABEL}
"""The labels of containers that no user started."""
DATA_FOLDERS = ("/var/lib/", "/data", "/bitnami")


@frozen
class Container:
    """A container in an engine's list of containers.

    - ``running``: whether it runs. A paused container does not count as running.
    - ``removes_itself``: true if a user started it and the engine deletes it when it stops, even if a restart
      of the engine is what stops it.
    - ``mode``: the network with which it was created, as in ``--network``.
    - ``has_data``: whether it writes to a volume, or to a folder of the host where servers keep their data.
      This is a hint for warnings about plain Compose's containers, of which there are no files and no record.
    - ``socket``: the host's path of the Docker socket or fleet socket that it has mounted, if any.
    """

    name: str
    image: str
    running: bool
    labels: dict[str, str]
    networks: tuple[str, ...] = ()
    paused: bool = False
    removes_itself: bool = False
    mode: str = ""
    id: str = field(default="", compare=False)
    has_data: bool = False
    socket: str = ""


@frozen
class Engine:
    """The observed state of a host's Docker engine. While the engine is down or ``hangs``, only its
    version and the cluster stores that it supports are known.

    - ``speaks_consul``, ``speaks_etcd``: whether dockerd was built with support for that cluster store.
    - ``id``: the engine's ID, from /etc/docker/key.json or, since Docker 23, from engine-id in ``root``.
    - ``storage``: the storage driver, such as ``overlay2``.
    - ``on_loop``: whether that driver keeps its data in a file behind a loop device.
    - ``root``: Docker's data directory.
    - ``in_containerd``: whether images and container file systems are stored by containerd instead of in
      ``root``.
    - ``firewall``: Docker's firewall backend, such as ``nftables+firewalld``; "" before Docker 28.
    - ``warnings``: the warnings that the engine reports.
    - ``last_words``: the panic or fatal log line, if the engine is down because it crashed.
    - ``lack``: what it needs in order to start and stop containers, and does not have.
    """

    running: bool
    version: str = ""
    speaks_consul: bool = False
    reason: str = ""
    containers: tuple[Container, ...] = ()
    images: frozenset[str] = frozenset()
    volumes: frozenset[str] = frozenset()
    networks: tuple[NetworkFact, ...] = ()
    id: str = ""
    storage: str = ""
    on_loop: bool = False
    root: str = ""
    in_containerd: bool = False
    live_restore: bool = False
    firewall: str = ""
    warnings: tuple[str, ...] = ()
    attachments: tuple[Attachment, ...] = ()
    member: SwarmMembership = field(default_factory=SwarmMembership)
    speaks_etcd: bool = True
    hangs: bool = False
    last_words: str = ""
    lack: EngineLack | None = None

    @property
    def swarm(self) -> bool:
        """Whether the engine is a member of a swarm."""
        return self.member.there

    @property
    def balances_with_nftables(self) -> bool:
        """Whether its balancers pick a service's task at random with nftables, and not in turn with IPVS."""
        return "nftables" in self.firewall and parse_docker_version(self.version) >= FIRST_SWARM_WITH_NFTABLES

    def speaks(self, kind: str) -> bool:
        """Return whether the engine was built with support for that kind of cluster store."""
        return self.speaks_etcd if kind == ETCD else self.speaks_consul

    def network(self, name: str) -> NetworkFact | None:
        """Return the network with this name, or None."""
        return next((n for n in self.networks if n.name == name), None)

    def container(self, name: str) -> Container | None:
        """Return the container with this name, or None."""
        return next((c for c in self.containers if c.name == name), None)


@frozen
class IpamPool:
    """The addresses that an engine can assign on a network.

    - ``range``: the part of the subnet from which addresses are assigned; empty if the network was created
      without one.
    - ``gateway``: the gateway's address; empty if the network was created without one.
    - ``reserved``: the addresses that the engine does not assign, by name.
    """

    subnet: str
    range: str = ""
    gateway: str = ""
    reserved: dict[str, str] = field(default_factory=dict)


@frozen
class NetworkFact:
    """A Docker network as one engine shows it.

    - ``options``: the options of the network's driver.
    - ``internal``: true if the network has no egress.
    - ``attachable``: whether plain containers may join it. Only swarm networks can have this flag.
    - ``ingress``: whether it is marked as the ingress network. Only swarm networks can have this flag.
    - ``instance``: whether this is the engine's local copy of an ingress network. A manager lists the
      swarm-wide object instead, if there is one.
    """

    id: str
    name: str
    driver: str
    scope: str
    subnets: tuple[str, ...]
    options: dict[str, str]
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    pools: tuple[IpamPool, ...] = ()
    labels: dict[str, str] = field(default_factory=dict)
    instance: bool = False

    @property
    def vnis(self) -> tuple[int, ...]:
        """The VNIs that a swarm has given the network. An engine with a cluster store shows none."""
        return tuple(map(int, re.findall(r"\d{1,8}", self.options.get(VNIS_OPTION, ""), re.A)))

    @property
    def routed(self) -> str:
        """The whole address range of the multi-host routed network for which this is the host's bridge; empty
        for any other network."""
        return self.labels.get(ROUTED_LABEL, "") if self.driver == "bridge" else ""

    @property
    def spans_hosts(self) -> bool:
        """Whether the network connects several hosts, as an overlay or as bridges with routes between
        them."""
        return self.driver == "overlay" or bool(self.routed)

    @property
    def is_ingress(self) -> bool:
        """Whether this is the swarm's ingress network. It may have any name, but engines before 17.05 know it
        only by the usual one."""
        return self.ingress or (self.name, self.scope, self.attachable) == ("ingress", "swarm", False)


def fetch_engine_facts(engine: EngineReader) -> Engine:
    """Fetch an engine's state, containers, images, volumes and networks from its API. `add_dockerd_facts`
    completes the result."""
    with engine.read_ahead("info", "containers", "images", "volumes", "networks"):
        try:
            info = engine.info()
        except EngineError as e:
            return Engine(running=False, reason=e.message, hangs=isinstance(e, EngineSilent))
        containers, images = engine.containers(), parse_images(engine.images())
        volumes, networks = engine.volumes(), engine.networks()
    return Engine(
        running=True,
        version=get_text_at(info, "ServerVersion"),
        containers=_mark_self_removing(engine, [_parse_container(c, images) for c in containers]),
        images=frozenset(images),
        volumes=frozenset(require_text(volume["Name"]) for volume in volumes),
        networks=tuple(parse_network(n) for n in networks),
        id=str(info.get("ID") or ""),
        storage=str(info.get("Driver") or ""),
        on_loop=any("loop file" in str(line) for line in info.get("DriverStatus") or ()),
        root=str(info.get("DockerRootDir") or ""),
        in_containerd=any("containerd.snapshotter" in str(line) for line in info.get("DriverStatus") or ()),
        live_restore=info.get("LiveRestoreEnabled") is True,
        firewall=str(get_nested(info, "FirewallBackend", "Driver") or ""),
        warnings=tuple(str(w) for w in info.get("Warnings") or ()),
        attachments=attachments.parse_attachments(containers),
        member=parse_membership(info),
    )


def _parse_container(raw: Json, images: dict[str, str]) -> Container:
    """Parse an entry of the list of containers."""
    return Container(
        name=pick_primary_name(raw.get("Names")),
        image=resolve_image_name(get_text_at(raw, "Image"), get_text_at(raw, "ImageID"), images),
        running=raw.get("State") == "running",
        labels=require_text_map(raw.get("Labels")),
        networks=tuple(get_nested(raw, "NetworkSettings", "Networks") or ()),
        paused=raw.get("State") == "paused",
        mode=get_text_at(raw, "HostConfig", "NetworkMode"),
        id=get_text_at(raw, "Id"),
        socket=next(
            (
                source
                for mount in require_list(raw.get("Mounts"))
                if (source := get_text_at(mount, "Source")).endswith("/docker.sock")
            ),
            "",
        ),
        has_data=any(
            mount.get("Type") == "volume" or get_text_at(mount, "Destination").startswith(DATA_FOLDERS)
            for mount in require_list(raw.get("Mounts"))
            if mount.get("RW")
        ),
    )


def _mark_self_removing(engine: EngineReader, containers: list[Container]) -> tuple[Container, ...]:
    """Inspect the user's running containers, since their list does not say whether one removes itself."""
    names = [c.name for c in containers if (c.running or c.paused) and not MANAGED_LABELS & c.labels.keys()]
    with engine.read_ahead(containers=names):
        details = {name: call_ignoring_404(engine.container, name) or {} for name in names}
    removing = {name for name in names if get_nested(details[name], "HostConfig", "AutoRemove") is True}
    return tuple(replace(c, removes_itself=True) if c.name in removing else c for c in containers)


def parse_images(listed: object) -> dict[str, str]:
    """Return the ID of each image by its names: those with a tag come first, then those with a digest."""
    return {
        normalise_image_name(name): get_text_at(image, "Id")
        for key in ("RepoTags", "RepoDigests")
        for image in require_list(listed)
        for name in require_texts(image.get(key))
        if not name.startswith("<none>")
    }


def resolve_image_name(reference: str, id_: str, images: dict[str, str]) -> str:
    """Return the name of a container's image. If ``reference`` is the image's ID or a prefix of it, as for a
    container created by image ID, look the name up in ``images`` (IDs by name)."""
    is_id = id_.removeprefix("sha256:").startswith(reference.removeprefix("sha256:"))
    if not id_ or not is_id or normalise_image_name(reference) in images:
        return reference
    return next((name for name, listed_id in images.items() if listed_id == id_), reference)


def _parse_ipam_pool(raw: Json) -> IpamPool:
    reserved = require_text_map(raw.get("AuxiliaryAddresses"))
    return IpamPool(
        require_text(raw["Subnet"]), get_text_at(raw, "IPRange"), get_text_at(raw, "Gateway"), reserved
    )


def parse_network(raw: Json) -> NetworkFact:
    pools = tuple(
        _parse_ipam_pool(c) for c in require_list(get_nested(raw, "IPAM", "Config")) if c.get("Subnet")
    )
    return NetworkFact(
        id=require_text(raw["Id"]),
        name=require_text(raw["Name"]),
        driver=get_text_at(raw, "Driver"),
        scope=get_text_at(raw, "Scope"),
        subnets=tuple(pool.subnet for pool in pools),
        options=require_text_map(raw.get("Options")),
        internal=raw.get("Internal") is True,
        attachable=raw.get("Attachable") is True,
        ingress=raw.get("Ingress") is True,
        # An engine's instance gets no labels, and shows {}. The swarm's record without labels shows null.
        instance=raw.get("Ingress") is True and raw.get("Labels") == {},
        pools=pools,
        labels=require_text_map(raw.get("Labels")),
    )
