"""The engine of a host: its version, its cluster settings, its containers, images and networks, and its
daemon.json."""

from __future__ import annotations

import json
from dataclasses import field, replace
from typing import Any

from overweave.agent.records import SWARM_TASK_LABEL as SWARM_TASK_LABEL
from overweave.core.command import Result, query_file, query_script
from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, version
from overweave.core.errors import EngineError, EngineSilent
from overweave.core.frozen import frozen
from overweave.core.image_names import listed_name
from overweave.core.model import ETCD, PROBE_LABEL, ROUTED_LABEL, SPEC_LABEL
from overweave.core.protocols import EngineReader, Json, Reader, unless_gone
from overweave.core.render import script
from overweave.remote.facts.swarm.nodes import SwarmMembership, parse_member

from . import attachments
from .absent import Absent
from .attachments import Attachment
from .before import FOLDER
from .docker_unit import query_engine_process
from .other_engine import parse_other_engine
from .parsing import nested, objects, text, text_at, text_map, texts
from .question import asks

MANAGED_LABELS = frozenset({PROBE_LABEL, SPEC_LABEL, SWARM_TASK_LABEL})
"""The labels of containers that no user started."""
BUILT_WITH = query_script(
    # grep is several times faster if it takes the file for text.
    'has() { LC_ALL=C grep -aqF "libkv/store/$1" "$(command -v dockerd)"; }\n'
    "if has consul; then echo consul etcd; elif has etcd; then echo etcd; fi"
)


@frozen
class Container:
    """A ``paused`` container is not ``running``. ``removes_itself``: a user started it, and the engine
    deletes it when it stops, also by a restart of the engine. ``mode`` is the network with which it was
    created, as in ``--network``."""

    name: str
    image: str
    running: bool
    labels: dict[str, str]
    networks: tuple[str, ...] = ()
    paused: bool = False
    removes_itself: bool = False
    mode: str = ""
    id: str = field(default="", compare=False)


@frozen
class Engine:
    """An engine. While it is down or ``hangs``, only its version and stores are known.

    - ``speaks_consul``, ``speaks_etcd``: it was built with that store.
    - ``id`` belongs to the key in /etc/docker/key.json.
    - ``storage`` is the driver, such as ``overlay2``. ``on_loop``: the data are in a file behind a loop
      device.
    - ``root`` is its folder. It has the images and the file systems of containers, too, unless they are
      ``in_containerd``.
    - ``firewall`` says what writes its rules, such as ``nftables+firewalld``; "" before Docker 28.
    - ``warnings`` come from the engine.
    - ``last_words``: its panic or fatal line, if it is down because it has died.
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

    @property
    def swarm(self) -> bool:
        return self.member.there

    def speaks(self, kind: str) -> bool:
        """Whether it was built with that kind of store."""
        return self.speaks_etcd if kind == ETCD else self.speaks_consul

    def network(self, name: str) -> NetworkFact | None:
        return next((n for n in self.networks if n.name == name), None)

    def container(self, name: str) -> Container | None:
        return next((c for c in self.containers if c.name == name), None)


@frozen
class Pool:
    """The addresses that an engine can assign on a network. ``range`` and ``gateway`` are "" if the network
    was created without them. ``reserved`` has, by name, addresses that the engine does not assign."""

    subnet: str
    range: str = ""
    gateway: str = ""
    reserved: dict[str, str] = field(default_factory=dict)


@frozen
class NetworkFact:
    """A network as one engine shows it. ``options`` are those of the driver. ``internal``: it has no egress.
    Only swarm networks can be ``attachable``, so that plain containers may join them, or ``ingress``.
    ``instance``, of an ingress network: this is what the engine has itself, and not the swarm's record, which
    a manager lists instead if there is one."""

    id: str
    name: str
    driver: str
    scope: str
    subnets: tuple[str, ...]
    options: dict[str, str]
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    pools: tuple[Pool, ...] = ()
    labels: dict[str, str] = field(default_factory=dict)
    instance: bool = False

    @property
    def routed(self) -> str:
        """The range of the routed network that it is a slice of; "" for any other network."""
        return self.labels.get(ROUTED_LABEL, "") if self.driver == "bridge" else ""

    @property
    def spans_hosts(self) -> bool:
        return self.driver == "overlay" or bool(self.routed)

    @property
    def is_ingress(self) -> bool:
        """It may have any name. Engines before 17.05 know it only by the usual one."""
        return self.ingress or (self.name, self.scope, self.attachable) == ("ingress", "swarm", False)


@frozen
class DaemonJson:
    """The ``settings`` in /etc/docker/daemon.json. ``error`` says why it can't be read, "" if it can."""

    settings: dict[str, Any]
    error: str = ""


def parse_daemon_json(result: Result) -> DaemonJson:
    text = result.stdout.strip()
    try:
        settings = json.loads(text) if text else {}
    except (ValueError, RecursionError) as e:
        return DaemonJson({}, f"/etc/docker/daemon.json is not JSON: {e}")
    if not isinstance(settings, dict):
        return DaemonJson({}, "/etc/docker/daemon.json is not a JSON object")
    return DaemonJson(settings)


DAEMON_JSON = asks(query_file('cat "$1"', "/etc/docker/daemon.json"))(parse_daemon_json)


@frozen
class Dockerd:
    """The engine's program. ``version`` is "" while it runs, because the engine itself reports it. ``stores``
    are the kinds of cluster stores that it is known to support: see `with_stores`."""

    version: str
    stores: frozenset[str]


_DOCKERD = """\
if command -v dockerd > /dev/null; then
  # A running engine reports its version itself, and starting the binary takes 0.1 s.
  case $overweave_unit in *ActiveState=active*) exit 0 ;; esac
  # Rootless Docker has the same program, and disables the units. To start them would add an engine.
  [ -e "$1/before.json" ] || systemctl -q is-enabled docker.service docker.socket 2> /dev/null ||
    ! other_engine || exit
  dockerd --version
else
  other_engine
  exit 1
fi
"""


@asks(
    query_engine_process(script("other-engine.sh") + _DOCKERD, FOLDER),
    # An engine that runs with Consul supports it, and all builds that have Consul have etcd.
    query_engine_process('grep -qs -- --cluster-store=consul: "/proc/$pid/cmdline" && echo consul etcd'),
)
def dockerd_question(installed: Result, built_with: Result) -> Dockerd | Absent:
    if not installed.ok:
        return parse_other_engine(installed.stdout) or Absent("Docker is not installed: there is no dockerd")
    version = installed.stdout.removeprefix("Docker version ").partition(",")[0].strip()
    return Dockerd(version, frozenset(built_with.stdout.split()))


def gather_engine(engine: EngineReader, dockerd: Dockerd | Absent) -> Engine | Absent:
    """Ask the engine for its state. `Absent` if Docker is not installed."""
    return dockerd if isinstance(dockerd, Absent) else with_program(ask_engine(engine), dockerd)


def with_program(engine: Engine, dockerd: Dockerd) -> Engine:
    """The engine with what only its binary shows."""
    return replace(
        engine,
        version=engine.version or dockerd.version,
        speaks_consul="consul" in dockerd.stores,
        speaks_etcd="etcd" in dockerd.stores,
    )


def ask_engine(engine: EngineReader) -> Engine:
    """What the engine itself says. `with_program` completes it."""
    try:
        info = engine.info()
    except EngineError as e:
        return Engine(running=False, reason=e.message, hangs=isinstance(e, EngineSilent))
    containers, images = engine.containers(), parse_images(engine.images())
    return Engine(
        running=True,
        version=text_at(info, "ServerVersion"),
        containers=tuple(_container(c, engine, images) for c in containers),
        images=frozenset(images),
        volumes=frozenset(text(volume["Name"]) for volume in engine.volumes()),
        networks=tuple(parse_network(n) for n in engine.networks()),
        id=str(info.get("ID") or ""),
        storage=str(info.get("Driver") or ""),
        on_loop=any("loop file" in str(line) for line in info.get("DriverStatus") or ()),
        root=str(info.get("DockerRootDir") or ""),
        in_containerd=any("containerd.snapshotter" in str(line) for line in info.get("DriverStatus") or ()),
        live_restore=info.get("LiveRestoreEnabled") is True,
        firewall=str(nested(info, "FirewallBackend", "Driver") or ""),
        warnings=tuple(str(w) for w in info.get("Warnings") or ()),
        attachments=attachments.parse_attachments(containers),
        member=parse_member(info),
    )


def with_stores(engine: Engine | Absent, reader: Reader) -> Engine | Absent:
    """The engine with the stores that it was built with: Debian 12 builds 20.10 without Consul. To search its
    90 MB costs as much as all other facts together, so only old engines without a Consul are searched."""
    if isinstance(engine, Absent) or engine.speaks_consul or version(engine.version) >= FIRST_WITHOUT_A_STORE:
        return engine
    stores = reader.ask(BUILT_WITH)[0].stdout.split()
    return replace(engine, speaks_consul="consul" in stores, speaks_etcd="etcd" in stores)


def _container(raw: Json, engine: EngineReader, images: dict[str, str]) -> Container:
    container = Container(
        name=text((raw.get("Names") or ["/?"])[0]).lstrip("/"),
        image=name_of_image(text_at(raw, "Image"), text_at(raw, "ImageID"), images),
        running=raw.get("State") == "running",
        labels=text_map(raw.get("Labels")),
        networks=tuple(nested(raw, "NetworkSettings", "Networks") or ()),
        paused=raw.get("State") == "paused",
        mode=text_at(raw, "HostConfig", "NetworkMode"),
        id=text_at(raw, "Id"),
    )
    if not (container.running or container.paused) or MANAGED_LABELS & container.labels.keys():
        return container
    # The list of containers does not say this. Inspecting one takes 2 ms.
    details = unless_gone(engine.container, container.name) or {}
    return replace(container, removes_itself=nested(details, "HostConfig", "AutoRemove") is True)


def parse_images(listed: object) -> dict[str, str]:
    """The id of each image by its names: those with a tag come first, then those with a digest."""
    return {
        listed_name(name): text_at(image, "Id")
        for key in ("RepoTags", "RepoDigests")
        for image in objects(listed)
        for name in texts(image.get(key))
        if not name.startswith("<none>")
    }


def name_of_image(shown: str, id_: str, images: dict[str, str]) -> str:
    """The name of a container's image. An engine shows its id, or the beginning of it, if the container was
    created with that."""
    is_id = id_.removeprefix("sha256:").startswith(shown.removeprefix("sha256:"))
    if not id_ or not is_id or listed_name(shown) in images:
        return shown
    return next((name for name, of in images.items() if of == id_), shown)


def _pool(raw: Json) -> Pool:
    reserved = text_map(raw.get("AuxiliaryAddresses"))
    return Pool(text(raw["Subnet"]), text_at(raw, "IPRange"), text_at(raw, "Gateway"), reserved)


def parse_network(raw: Json) -> NetworkFact:
    pools = tuple(_pool(c) for c in objects(nested(raw, "IPAM", "Config")) if c.get("Subnet"))
    return NetworkFact(
        id=text(raw["Id"]),
        name=text(raw["Name"]),
        driver=text_at(raw, "Driver"),
        scope=text_at(raw, "Scope"),
        subnets=tuple(pool.subnet for pool in pools),
        options=text_map(raw.get("Options")),
        internal=raw.get("Internal") is True,
        attachable=raw.get("Attachable") is True,
        ingress=raw.get("Ingress") is True,
        # An engine's instance gets no labels, and shows {}. The swarm's record without labels shows null.
        instance=raw.get("Ingress") is True and raw.get("Labels") == {},
        pools=pools,
        labels=text_map(raw.get("Labels")),
    )
