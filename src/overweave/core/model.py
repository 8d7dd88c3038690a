"""The wanted state: the hosts, and the network between them. Frozen, no I/O."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Container, Mapping
from dataclasses import field, replace
from functools import cached_property
from ipaddress import IPv4Network
from pathlib import Path

from overweave.agent.model.addresses import HOLD_LABEL, HOLD_PREFIX
from overweave.agent.model.labels import ANCHOR_PREFIX, PROBE_LABEL
from overweave.agent.model.policy import Rule
from overweave.agent.model.records import Accept, Target
from overweave.agent.model.routed_bgp import BgpConfig

from .command import Secret
from .compose import ComposeSource
from .declared_networks import WantedNetwork
from .frozen import frozen
from .image_names import normalise_image_name

MTU_OPTION = "com.docker.network.driver.mtu"
ENCRYPTED = "encrypted"
VNIS_OPTION = "com.docker.network.driver.overlay.vxlanid_list"
"""Options of an overlay. Engines in a swarm add the last one themselves."""
SPEC_LABEL = "io.overweave.spec"
ANCHOR_LABEL = "io.overweave.anchor"
"""Labels of Overweave's containers: the run of a probe, the digest of the spec, and the network of an anchor.
Names can't identify them, because the next inventory may call the host something else."""
IDLE_PREFIXES = (ANCHOR_PREFIX, HOLD_PREFIX)
"""The name prefixes of Overweave's idle containers, which reports leave out: anchors, and holders of
addresses."""
OWN_PREFIXES = (*IDLE_PREFIXES, "overweave-probe-")
"""The name prefixes that mark endpoints of Overweave's containers, since an endpoint has a name but no
labels."""
OVERHEAD_LABEL = "io.overweave.overhead"
"""The label of a routed network that says how many bytes its MTU leaves for VXLAN."""
OWN_LABELS = frozenset({PROBE_LABEL, SPEC_LABEL, HOLD_LABEL})
"""Each of Overweave's containers has one of these."""
OWN_LOG_CONFIG = {"Type": "json-file", "Config": {"max-size": "10m", "max-file": "3"}}
"""``LogConfig`` of Overweave's containers. With the engine's default, such as fluentd, they would not start
while that log service is down (moby#15757)."""
VXLAN_OVERHEAD = 50
"""Bytes that VXLAN adds to every packet over IPv4: a container's MTU is the underlay's minus this."""
WIREGUARD_OVERHEAD = 80
"""Bytes that WireGuard adds to a packet at most: 60 over IPv4, 80 over IPv6."""
ESP_EXPANSION, ESP_UNIT = 26, 4
"""Bytes that engines also leave free for encryption, and the unit that the rest is rounded to (libnetwork's
overlay driver: `pktExpansion`, `maxMTU`)."""

FOLDER_PATTERN = r"^(/[A-Za-z0-9_-][A-Za-z0-9._-]*)+$"
"""A folder on the hosts, whose path needs no quoting in a systemd unit."""

NO_JUMP = "none"
"""Connect directly to the host, whatever ~/.ssh/config says."""


@frozen
class Access:
    """The settings with which ssh logs in to a host.

    A setting that is None leaves the choice to ~/.ssh/config and ssh's defaults.

    - ``key_learnt``: whether to trust the host key on first use and save it in ``known_hosts``, as for a
      machine just created on this computer. A changed key is still refused.
    - ``more_keys``, ``more_known_hosts``: further files that are read besides ``key`` and ``known_hosts``.
    - ``jump``: the jump hosts as ``ssh -J`` takes them, the nearest to this computer first, or `NO_JUMP`.
    - ``proxy_command``: a command that makes the connection in place of jump hosts, as ssh's
      ``ProxyCommand``.
    - ``ssh_config``: the text of the configuration that defines the jump hosts; "" to use ~/.ssh/config.
    """

    address: str
    user: str | None = None
    port: int | None = None
    key: Path | None = None
    known_hosts: Path | None = None
    key_learnt: bool = False
    more_keys: tuple[Path, ...] = ()
    more_known_hosts: tuple[Path, ...] = ()
    jump: str | None = None
    proxy_command: str | None = None
    ssh_config: str = field(default="", repr=False, compare=False)


@frozen
class Host:
    """One host of the fleet, with its ssh access and its roles.

    - ``advertise``: the interface or IP address that the host advertises to the other hosts; None for the one
      that routes to them.
    - ``store``: whether the host has a server of the cluster store (Consul or etcd).
    - ``zone``: the name of a group of hosts that fail together; "" puts the host in a zone of its own.
    - ``manager``: whether its engine is a manager of the swarm.
    - ``endpoint``: the HOST:PORT at which the other hosts reach its WireGuard tunnel; "" for its own address.
    """

    name: str
    access: Access
    advertise: str | None = None
    store: bool = False
    zone: str = ""
    manager: bool = False
    endpoint: str = ""


@frozen
class Network:
    """The wanted settings of the fleet's main container network.

    - ``mtu``: the underlay's MTU in bytes; None takes the smallest MTU of the hosts' interfaces and paths.
    - ``ipv6``: whether containers get IPv6 addresses, too; None leaves that as it is.
    - ``decided``: whether the user chose the name. If not, hosts whose only network is a routed one keep that
      network's name.
    """

    name: str = "overweave"
    subnet: IPv4Network = IPv4Network("10.211.0.0/16")
    mtu: int | None = None
    options: Mapping[str, str] = field(default_factory=dict)
    ipv6: bool | None = None
    decided: bool = field(default=False, compare=False, repr=False)


CONTAINER, SERVICE = "container", "service"
"""How a host runs its part of the store: as a container, or as a systemd service."""

NEVER = "never"
BACKUP_PERIOD_SECONDS = {"hourly": 3600, "daily": 86400, "weekly": 7 * 86400}
"""Seconds between two backups, for systemd's own calendar words."""


@frozen
class BackupSchedule:
    """The schedule on which the servers of the cluster store (Consul or etcd) back it up.

    - ``every``: a period such as 30m, 6h or daily, a systemd calendar expression, or `NEVER`.
    - ``keep``: how many backups each server keeps.
    - ``folder``: the folder for the backups on each server's host.
    """

    every: str = "daily"
    keep: int = 7
    folder: str = "/var/backups/overweave"

    @property
    def on(self) -> bool:
        """Whether scheduled backups are enabled."""
        return self.every != NEVER

    @property
    def period_seconds(self) -> int | None:
        """The seconds between two backups, or None for a calendar expression."""
        if self.every in BACKUP_PERIOD_SECONDS:
            return BACKUP_PERIOD_SECONDS[self.every]
        match = re.fullmatch(r"(\d+)([mh])", self.every)
        return int(match[1]) * {"m": 60, "h": 3600}[match[2]] if match else None

    @property
    def calendar(self) -> str:
        """The schedule as a systemd calendar expression. Backups run at fixed times of day, whenever the host
        was started."""
        if self.every.endswith("m") and self.period_seconds:
            return f"*:0/{self.period_seconds // 60}"
        if self.every.endswith("h") and self.period_seconds:
            return f"0/{self.period_seconds // 3600}:00"
        return self.every


AUTO, CONSUL, ETCD, SWARM, ROUTED = "auto", "consul", "etcd", "swarm", "routed"
"""The backends of the overlay: chosen by what all engines can do, a cluster store in Consul or in etcd,
the engines' own swarm, or routes between a bridge on each host."""
ROUTED_SERVICE, STORE_SERVICE = "overweave-routed", "overweave-consul"
"""The systemd units of the routed agent, and of a store with ``run_as: service``."""
STORE_TITLES = {CONSUL: "Consul", ETCD: "etcd"}
"""The kinds of store as people write them, best first."""
DEFAULT_STORE_IMAGES = {CONSUL: "hashicorp/consul:1.15.4", ETCD: "quay.io/coreos/etcd:v3.4.23"}
DEFAULT_STORE_PORTS = {CONSUL: 8500, ETCD: 2379}
"""The default image and port of each kind of store."""


@frozen
class Store:
    """The wanted settings of the cluster store.

    - ``kind``: Consul or etcd.
    - ``options``: settings that are merged into the store's configuration file.
    - ``servers``: how many hosts have a server; None chooses by the fleet's size.
    - ``external``: the address of a store that somebody else runs, which Overweave uses and never changes; ""
      if Overweave runs the store.
    - ``tls``: whether engines use HTTPS even on their own host, and not only between hosts.
    - ``run_as``: `CONTAINER` to run the store from ``image``, or `SERVICE` to run the hosts' own program.
    - ``decided``: whether the inventory chose ``kind``. If not, it is taken from the Docker engines.
    """

    kind: str = CONSUL
    image: str = DEFAULT_STORE_IMAGES[CONSUL]
    port: int = DEFAULT_STORE_PORTS[CONSUL]
    options: Mapping[str, object] = field(default_factory=dict)
    servers: int | None = None
    backup: BackupSchedule = BackupSchedule()
    external: str = ""
    tls: bool = False
    run_as: str = CONTAINER
    decided: bool = False

    def with_default_kind(self, kind: str) -> Store:
        """Return these settings switched to ``kind`` (Consul or etcd), with its default image and port. They
        stay unchanged if the inventory chose a kind."""
        if kind == self.kind or self.decided:
            return self
        return replace(self, kind=kind, image=DEFAULT_STORE_IMAGES[kind], port=DEFAULT_STORE_PORTS[kind])

    @property
    def is_etcd(self) -> bool:
        return self.kind == ETCD

    @property
    def title(self) -> str:
        """The cluster store's product name for messages: Consul or etcd."""
        return STORE_TITLES[self.kind]

    @property
    def https_port(self) -> int:
        """The port for HTTPS. Consul has HTTP on ``port`` and HTTPS on the next one."""
        return self.port if self.is_etcd else self.port + 1

    @property
    def runs_as_container(self) -> bool:
        """Whether the store runs as a container, and so stops with its host's engine."""
        return self.run_as == CONTAINER

    @property
    def logs(self) -> str:
        """The command that shows the store's log on a host."""
        return f"docker logs {self.kind}" if self.runs_as_container else f"journalctl -u {STORE_SERVICE}"

    @property
    def start(self) -> str:
        """The command that starts the store on a host."""
        return f"docker start {self.kind}" if self.runs_as_container else f"systemctl start {STORE_SERVICE}"

    @property
    def external_endpoint(self) -> str:
        """The address and port of an external store."""
        return f"{self.external}:{self.port}"


@frozen
class Swarm:
    """The wanted settings of the swarm backend.

    - ``managers``: how many engines keep the swarm's state; None chooses by the fleet's size.
    - ``port``: VXLAN's UDP port.
    - ``pool``: the address range for networks that are created without a subnet; None for the engines'
      default.
    - ``autolock``: whether managers wait for an unlock key when they start; None leaves that as it is.
    """

    managers: int | None = None
    port: int = 4789
    pool: IPv4Network | None = None
    autolock: bool | None = None


ROUTED_MODES = ("vxlan", "direct", "flannel")


@frozen
class RoutedSettings:
    """The wanted settings of the routed backend, which has one bridge per host and routes between the
    bridges.

    A setting that is None keeps its value on the hosts, or is chosen automatically.

    - ``mode``: how packets travel between hosts, one of `ROUTED_MODES`.
    - ``port``: VXLAN's UDP port.
    - ``slice``: the prefix length of each host's part of the subnet.
    - ``key``: the secret with which the hosts' routing agents authenticate each other.
    """

    mode: str | None = None
    port: int | None = None
    slice: int | None = None
    key: Secret | None = None


@frozen
class Tunnel:
    """The settings of a WireGuard tunnel between all hosts, which carries the whole overlay.

    - ``port``: the tunnel's UDP port on each host.
    - ``subnet``: the range of the hosts' addresses inside the tunnel; None chooses one that is free on all
      hosts.
    - ``keeping``: the hosts that the overlay knows by their own addresses and not by tunnel addresses,
      because the overlay ran before the tunnel did.
    - ``is_default``: nobody has asked for it: this run adds it, because hosts have public addresses.
    """

    port: int = 51820
    subnet: IPv4Network | None = None
    keeping: frozenset[str] = frozenset()
    is_default: bool = False


@frozen
class ImageArchive:
    """An image as a file, for hosts without a registry: the output of ``docker save``, an OCI archive, or a
    plain tar of a root file system.

    A plain tar has no metadata, so ``entrypoint`` and ``command`` can be given for it.
    """

    path: Path
    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()


OWN_IMAGE = "localhost:0/overweave-probe:1"
"""The image that each host makes from its own ``sleep``. A swarm's nodes try to pull the image of each task,
even if they have it. At port 0 that fails at once, and nobody can serve another image there."""
BUSYBOX = "busybox:1.36"
"""For proofs with hosts that have no Python. The anchors of earlier versions run it."""


@frozen
class Images:
    """The container images that Overweave uses, and their archives for hosts without a registry.

    ``probe`` is the image of the test containers, and of the idle anchor containers that keep each host on
    the overlay. If the user names it, it must be a busybox.
    """

    probe: str = OWN_IMAGE
    archives: Mapping[str, ImageArchive] = field(default_factory=dict)

    @property
    def busybox(self) -> str:
        """An image with ``sh``, ``ping``, ``nslookup``, ``nc`` and ``awk``."""
        return BUSYBOX if self.probe == OWN_IMAGE else self.probe

    def find_archive(self, image: str) -> ImageArchive | None:
        """Return the archive that has an image, in whatever way either name is written."""
        wanted = normalise_image_name(image)
        return next(
            (archive for name, archive in self.archives.items() if normalise_image_name(name) == wanted), None
        )


@frozen
class Check:
    """The settings of the connectivity checks that `overweave check` and the hosts' monitor services run.

    - ``egress``: the outside targets that every container must reach, in addition to another host.
    - ``accept``: the failures to tolerate.
    - ``decided``: whether an inventory gave these settings. If not, monitors keep their current ones.
    """

    egress: tuple[Target, ...] = ()
    accept: tuple[Accept, ...] = ()
    decided: bool = field(default=False, compare=False)


OWN_ADDRESS = "own"
"""In place of an address: the one that each host has outside any tunnel."""


@frozen
class Monitor:
    """The wanted settings of the service on each host that keeps checking container connectivity.

    - ``address``, ``port``: where each host serves its metrics.
    - ``textfile``: a folder into which the metrics are also written; "" for none.
    - ``peer_port``: the port at which the monitors query each other.
    - ``on``: whether monitors are wanted. If not, they are removed.
    - ``decided``: whether these settings come from the inventory. If not, they come from the installed
      monitors.
    - ``key``: the shared secret with which the monitors query each other.
    - ``fleet_socket``: whether the hosts have the socket for proxies; None keeps what they have.
    - ``detours``: whether the monitors lead clients away from replicas that fail.
    - ``is_optional``: `up` has started the monitors unasked, so whatever keeps one from working is a warning.
    """

    address: str = "127.0.0.1"
    port: int = 9789
    textfile: str = ""
    peer_port: int = 9790
    on: bool = True
    decided: bool = False
    key: Secret | None = None
    fleet_socket: bool | None = None
    detours: bool = True
    is_optional: bool = False


@frozen
class Fleet:
    """The hosts that share one container network, in their given order, and all their wanted settings.

    - ``networks``: further networks besides the main one; None if the inventory has no such list.
    - ``tunnel``: the WireGuard settings; None if packets are not encrypted between the hosts.
    - ``monitor``: the monitor service's settings; None if no monitor is wanted or installed.
    - ``install_docker``: whether hosts without a Docker engine get one.
    - ``open_firewall``: whether the hosts' firewalls get the rules that the fleet needs; None if that is not
      set, and no host has such rules.
    - ``policy``: the network policy's rules; None keeps what the hosts have.
    - ``bgp``: the BGP settings; None keeps what the hosts have.
    - ``skip_unreachable``: whether a change may leave out some of the network's hosts.
    - ``compose``: the inventory's Compose projects. Only tasks that create networks read their files.
    - ``inventory_folder``: the folder to which the inventory belongs, if no option has named it.
    - ``routed_feature``: what a Compose project of this run needs, and only the routed backend has.
    - ``declines_tunnel``: whether the user wants no tunnel, even between public addresses.
    - ``failed_addresses``: private addresses at which the hosts have not reached each other in this run.
    """

    hosts: tuple[Host, ...]
    network: Network = field(default_factory=Network)
    store: Store = field(default_factory=Store)
    images: Images = field(default_factory=Images)
    backend: str = AUTO
    swarm: Swarm = field(default_factory=Swarm)
    networks: tuple[WantedNetwork, ...] | None = None
    tunnel: Tunnel | None = None
    check: Check = field(default_factory=Check)
    monitor: Monitor | None = None
    install_docker: bool = False
    open_firewall: bool | None = None
    routed: RoutedSettings = field(default_factory=RoutedSettings)
    policy: tuple[Rule, ...] | None = None
    bgp: BgpConfig | None = None
    bgp_password: Secret | None = None
    skip_unreachable: bool = False
    compose: tuple[ComposeSource, ...] = ()
    inventory_folder: Path | None = field(default=None, compare=False)
    routed_feature: str = ""
    declines_tunnel: bool = False
    failed_addresses: frozenset[str] = frozenset()

    @property
    def in_swarm(self) -> bool:
        """Whether the backend is a swarm."""
        return self.backend == SWARM

    @property
    def has_store(self) -> bool:
        """Whether the backend keeps its state in Consul or etcd. This is also true for ``auto``, until the
        hosts are inspected and a backend is chosen."""
        return self.backend in (AUTO, *STORE_TITLES)

    @cached_property
    def managers(self) -> tuple[str, ...]:
        """The hosts whose engines are to be managers of the swarm; none without a swarm."""
        if not self.in_swarm:
            return ()
        return tuple(host.name for host in self.hosts if host.manager) or self.names[:1]

    @cached_property
    def store_hosts(self) -> tuple[Host, ...]:
        """The hosts that run a Consul or etcd server: those marked in the inventory, or else the first
        host.

        If the cluster store is external, these hosts are only its clients. In a swarm, the result is the
        managers.
        """
        if self.in_swarm:
            return tuple(self.host(name) for name in self.managers)
        return tuple(host for host in self.hosts if host.store) or self.hosts[:1]

    @property
    def store_host(self) -> Host:
        """The first host that runs a server of the cluster store, or in a swarm the first manager. See
        `store_hosts`."""
        return self.store_hosts[0]

    @cached_property
    def servers(self) -> tuple[str, ...]:
        """The names of the hosts that run a Consul or etcd server; none if the cluster store is external or
        not used."""
        return tuple(h.name for h in self.store_hosts) if self.has_store and not self.store.external else ()

    @property
    def control_plane(self) -> tuple[str, ...]:
        """The hosts that all engines depend on: the managers, or the servers of the store."""
        return self.managers or self.servers

    @property
    def agents(self) -> tuple[str, ...]:
        """The names of the hosts that run Consul or etcd, as a server or as a client agent.

        With several Consul servers, that is every host: Docker accepts only one store address, so each
        engine uses a local agent.
        """
        return self.names if len(self.servers) > 1 and not self.store.is_etcd else self.servers

    @property
    def https(self) -> bool:
        """Whether Docker engines connect to the cluster store over HTTPS. They do in three cases:

        - With etcd, which has no tokens and identifies engines by their certificates.
        - With a single server, since the engines' token would otherwise cross the network in clear.
        - If the inventory sets ``tls`` for a store that Overweave runs.
        """
        return (
            (self.store.is_etcd and self.has_store)
            or len(self.servers) == 1
            or (self.store.tls and not self.store.external)
        )

    @cached_property
    def names(self) -> tuple[str, ...]:
        """The names of all hosts, in their given order."""
        return tuple(host.name for host in self.hosts)

    def only(self, names: Container[str]) -> Fleet:
        """Return the same fleet with only the named hosts."""
        return replace(self, hosts=tuple(host for host in self.hosts if host.name in names))

    def with_network(self, name: str) -> Fleet:
        """Return the same fleet with another network name, for work on another of its overlays."""
        return replace(self, network=replace(self.network, name=name))

    def host(self, name: str) -> Host:
        """Return the host with this name. Raises `KeyError` if there is none."""
        return self._hosts_by_name[name]

    @cached_property
    def _hosts_by_name(self) -> Mapping[str, Host]:
        return {host.name: host for host in reversed(self.hosts)}


@frozen
class Batch:
    """The limit on how many Docker engines may restart at once. If both fields are 0, all may.

    - ``count``: the limit as a number of hosts.
    - ``percent``: the limit as a percentage of the fleet; 0 to use ``count``.
    """

    count: int = 0
    percent: int = 0

    def size(self, hosts: int) -> int:
        """Return the batch size for a fleet of ``hosts`` hosts: at least one, and at most all."""
        if self.percent:
            return max(1, hosts * self.percent // 100)
        return min(self.count, hosts) or hosts


ALL_AT_ONCE = Batch()


def compute_spec_digest(spec: Mapping[str, object]) -> str:
    """Return a short hash of a container's settings. It is stored in the label `SPEC_LABEL`, to detect
    changed settings."""
    return hashlib.sha256(json.dumps(spec, sort_keys=True).encode()).hexdigest()[:16]


MANAGER_PORT = 2377
VXLAN_PORT = 4789
"""The standard UDP port of VXLAN."""
