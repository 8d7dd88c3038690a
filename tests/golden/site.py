"""An in-memory site of hosts that yields facts and on which plans can be applied.

Nothing is executed: this is the smallest model of engines and stores against which a plan can be tested.
Scenarios in this folder start from a clean or a deployed site and change it.
"""

from __future__ import annotations

import functools
import json
import re
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from hashlib import sha256
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Interface
from itertools import permutations

from overweave.agent.gossip.memberlist import GossipMember
from overweave.backends import choice as backend
from overweave.backends.cluster_store import certificates, store_agent
from overweave.backends.cluster_store.certificates import Issuer
from overweave.backends.cluster_store.facts import backup_timer
from overweave.backends.cluster_store.facts.backup_timer import BackupUnit
from overweave.backends.cluster_store.facts.cluster import ClusterFacts, StoreFacts
from overweave.backends.cluster_store.facts.credentials import (
    CA_FILE,
    ENGINE_ENV_FILE,
    Credentials,
    HostCredentials,
    parse_engine_fingerprint,
    parse_engine_token,
)
from overweave.backends.cluster_store.facts.service import SPEC_DIGEST_VARIABLE, StoreService
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.backends.cluster_store.steps.consul_servers import (
    AwaitAgent,
    CheckVersion,
    RecoverQuorum,
    RetireServer,
)
from overweave.backends.cluster_store.steps.store_keys import GrantAccess
from overweave.backends.cluster_store.steps.store_program import (
    MoveStore,
    RemoveService,
    RunService,
    StartService,
)
from overweave.backends.cluster_store.steps.store_restore import RestoreStore
from overweave.backends.cluster_store.stores import common, consul, etcd
from overweave.backends.swarm.steps.nodes import ChangeRole, ResizeIngress, TakeOverSwarm
from overweave.backends.swarm.steps.swarm_network import (
    RESERVATION_SERVICE,
    AwaitGossip,
    EndReservation,
    ReserveAddresses,
    SpreadNames,
)
from overweave.backends.swarm.steps.swarm_secrets import Renewal, UnlockSwarm
from overweave.core.command import CommandResult, Secret
from overweave.core.ip import join_address_port
from overweave.core.model import ANCHOR_LABEL, AUTO, ETCD, MTU_OPTION
from overweave.fleet.interface.advertise import ENGINE_PORT
from overweave.fleet.interface.lookup import with_backend
from overweave.inventory import load
from overweave.network.underlay.tunnel_interface import resolve_tunnel
from overweave.network.units.monitor import resolve_monitor
from overweave.projects.hosts.addresses import ForgetAddresses
from overweave.projects.hosts.departure import RemoveSecrets
from overweave.projects.steps.addresses import TranslateAddresses
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.daemon_json import DaemonJson
from overweave.remote.facts.docker.docker_unit import DROP_IN, DockerUnit
from overweave.remote.facts.docker.engine import Container, Engine, IpamPool, NetworkFact
from overweave.remote.facts.docker.peers import Peers
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed import address_unit, monitor
from overweave.remote.facts.installed.address_unit import AddressUnit
from overweave.remote.facts.installed.boot_unit import ADDRESS_NOTES, KEPT_DOWN, BootUnit
from overweave.remote.facts.installed.guard import GuardFacts
from overweave.remote.facts.installed.projects import ProjectFacts
from overweave.remote.facts.installed.tunnel import (
    INTERFACE,
    RunningTunnel,
    TunnelFacts,
    TunnelPeer,
    WireGuardSupport,
)
from overweave.remote.facts.net.interfaces import Interface, Interfaces, Route
from overweave.remote.facts.swarm.contents import ContainerAttachment as OnNetwork
from overweave.remote.facts.swarm.contents import ServiceSummary, SwarmContents
from overweave.remote.facts.swarm.nodes import Cluster, Node, SwarmFacts, SwarmMembership
from overweave.remote.facts.system.before import MIGRATION_FILE, REJOIN_FILE, Before
from overweave.remote.facts.system.before import PATH as RECORD_PATH
from overweave.remote.facts.system.identity import Identity
from overweave.remote.gossip.islands import GossipView
from overweave.remote.steps import (
    AwaitLeader,
    ClosePorts,
    ConnectTunnel,
    CreateNetwork,
    FinishBoot,
    InitSwarm,
    InstallPackages,
    InstallTunnel,
    InstallUnit,
    JoinGossip,
    JoinSwarm,
    LeaveSwarm,
    PassGate,
    ProvePairs,
    ProvideImage,
    RecordBefore,
    RemoveContainer,
    RemoveFile,
    RemoveImage,
    RemoveNetwork,
    RemoveNode,
    RemovePackages,
    RemoveTunnel,
    RemoveUnit,
    RemoveVolume,
    RestartEngine,
    RouteOverlay,
    RunContainer,
    StartContainer,
    WriteFile,
    WriteSecret,
)
from overweave.remote.steps.guard import RemoveGuard, SetGuard
from overweave.remote.steps.maintenance import RebootHost, RunPatchCommand
from overweave.remote.steps.mesh import ReplaceTunnelKeys
from overweave.remote.steps.monitor import RunMonitor, StartMonitor
from overweave.remote.steps.tunnel_decline import ForgetDecline, RememberDecline

PREDEFINED_NETWORKS = ("bridge", "host", "none")
CREDENTIALS = Credentials(*map(Secret, ("Z29zc2lw", "token-of-agents", "token-of-engines", "token-of-all")))
NOW = datetime(2026, 11, 22, tzinfo=UTC)
FLEET_CA = certificates.generate_ca(NOW)
WITH_WIREGUARD = TunnelFacts(WireGuardSupport(wg=True, kernel=True, device=True, nft=True))
BEYOND_THE_MODEL = (
    CheckVersion,
    FinishBoot,
    RebootHost,
    RemoveSecrets,
    Renewal,
    ReplaceTunnelKeys,
    RestoreStore,
    RunPatchCommand,
    TranslateAddresses,
)
"""Steps that change only what a site does not have, such as a kernel's tables or a store's keys."""
EXEC_START = "/usr/sbin/dockerd -H fd:// $DOCKER_OPTS"


@dataclass
class SiteHost:
    """One simulated host. ``containers``: name -> [image, running, labels, networks]; ``member``: its swarm
    membership."""

    name: str
    address: str
    hostname: str = ""
    reached_at: str = ""
    interfaces: dict = field(default_factory=dict)
    routes: dict = field(default_factory=dict)
    installed: bool = True
    has_unit: bool = True
    exec_start: str = EXEC_START
    environment: str = ""
    overridden_by: str = ""
    stray_threads: int = 0
    drop_in: str = ""
    drop_ins: list = field(default_factory=lambda: [DROP_IN])
    drop_in_folder: bool = False
    store_config: str = ""
    arguments: list = field(default_factory=lambda: ["/usr/sbin/dockerd", "-H", "fd://"])
    running: bool = True
    version: str = "20.10.5+dfsg1"
    speaks_consul: bool = True
    speaks_etcd: bool = True
    member: dict = field(default_factory=dict)
    live_restore: bool = False
    firewall: str = ""
    registered: bool = True
    gossips: bool = True
    containers: dict = field(default_factory=dict)
    images: list = field(default_factory=list)
    volumes: list = field(default_factory=list)
    networks: dict = field(default_factory=lambda: {name: [] for name in PREDEFINED_NETWORKS})
    daemon_json: dict = field(default_factory=dict)
    daemon_json_error: str = ""
    came_from: str = ""
    connected: list = field(default_factory=list)
    before: Before | None = None
    started: int = 1
    boot_files: dict = field(default_factory=dict)
    boot_enabled: bool = False
    boot_failed: bool = False
    address_files: dict = field(default_factory=dict)
    secret_files: dict = field(default_factory=dict)
    exposed: tuple = ()
    running_token: object = None
    running_certificate: str = ""
    backup_files: dict = field(default_factory=dict)
    backup: dict = field(default_factory=lambda: {"runs": False})
    service: dict = field(default_factory=lambda: {"program": "/usr/bin/consul"})
    tunnel: TunnelFacts = WITH_WIREGUARD
    declines_tunnel: bool = False
    guard: GuardFacts = field(default_factory=GuardFacts)
    rejoins: bool = False
    migration: str = ""
    tuned: list = field(default_factory=list)
    package_manager: str = "apt-get"
    monitor_files: dict = field(default_factory=dict)
    monitor: dict = field(default_factory=lambda: {"SubState": "dead", "UnitFileState": "disabled"})
    projects: ProjectFacts = field(default_factory=ProjectFacts)

    @property
    def at(self):
        """The host's address for overlay traffic."""
        settings = self.tunnel.settings
        return (settings.keeps or str(settings.address.ip)) if settings else self.address

    def __post_init__(self):
        self.hostname = self.hostname or self.name
        self.reached_at = self.reached_at or self.address
        self.interfaces = self.interfaces or {"eth0": [1500, f"{self.address}/24"]}
        self.routes = self.routes or {
            str(IPv4Interface(a).network): name
            for name, (_, *addresses) in self.interfaces.items()
            for a in addresses
        }

    @property
    def carries_flags(self):
        return self.running and any(a.startswith("--cluster-store=") for a in self.arguments)

    @property
    def manages(self):
        return self.running and self.member.get("manager", False) and self.member["state"] == "active"

    def shows(self, network, scope):
        """Return whether the engine lists a shared network.

        A worker has a swarm's network only as long as a container is on it.
        """
        if scope == "global":
            return self.carries_flags
        joined = any(
            container[1] and container[2].get(ANCHOR_LABEL) == network
            for container in self.containers.values()
        )
        return self.manages or (bool(self.member) and (joined or network == "ingress"))

    def _container(self, name):
        """Build a container's facts. An anchor is on its own network unless others are given."""
        image, runs, labels, *more = self.containers[name]
        networks = more[0] if more else [labels[ANCHOR_LABEL]] if ANCHOR_LABEL in labels else []
        return Container(name, image, runs, labels, tuple(networks), id=f"id of {name} on {self.name}")

    def facts(self, shared):
        networks = [(n, "bridge", "local", subnets, {}) for n, subnets in self.networks.items()]
        networks += [(n, *its) for n, its in shared.items() if self.shows(n, its[1])]
        attachable = [n for n, its in shared.items() if its[1] == "swarm" and its[4:] != [False]]
        up = self.running
        return HostFacts(
            name=self.name,
            reached_at=self.reached_at,
            identity=Identity(self.hostname, f"id of {self.name}"),
            unit=DockerUnit(
                exec_start=self.exec_start,
                drop_in=self.drop_in,
                overridden_by=self.overridden_by,
                active=up,
                main_pid=100 if up else 0,
                started=self.started,
                arguments=tuple(self.arguments) if up else (),
                environment=self.environment,
                stray_threads=self.stray_threads,
                drop_ins=tuple(self.drop_ins),
            )
            if self.has_unit
            else Absent("systemd has no unit docker.service"),
            interfaces=Interfaces(
                (
                    Interface("lo", 65536, ()),
                    *(
                        Interface(
                            name,
                            mtu,
                            tuple(IPv4Interface(a) for a in its if ":" not in a),
                            tuple(IPv6Interface(a) for a in its if ":" in a),
                        )
                        for name, (mtu, *its) in self.interfaces.items()
                    ),
                ),
                tuple(Route(IPv4Network(to), via) for to, via in self.routes.items()),
            ),
            engine=Engine(
                running=up,
                version=self.version,
                speaks_consul=self.speaks_consul,
                speaks_etcd=self.speaks_etcd,
                reason="" if up else "the engine does not answer",
                member=SwarmMembership(**self.member) if up and self.member else SwarmMembership(),
                live_restore=self.live_restore,
                firewall=self.firewall,
                containers=tuple(map(self._container, self.containers)) if up else (),
                images=frozenset(self.images) if up else frozenset(),
                volumes=frozenset(self.volumes) if up else frozenset(),
                networks=tuple(
                    NetworkFact(
                        f"id of {n}",
                        n,
                        driver,
                        scope,
                        tuple(subnets),
                        dict(options),
                        attachable=n in attachable,
                        pools=tuple(map(IpamPool, subnets)),
                    )
                    for n, driver, scope, subnets, options, *_ in (networks if up else ())
                ),
            )
            if self.installed
            else Absent("Docker is not installed: there is no dockerd"),
            daemon_json=DaemonJson(self.daemon_json, self.daemon_json_error),
            before=self.before,
            drop_in_folder=self.drop_in_folder,
            boot=BootUnit(self.boot_files, self.boot_enabled, self.boot_failed),
            address_unit=AddressUnit(self.address_files, bool(self.address_files)),
            peers=Peers(
                IPv4Address(self.came_from) if self.came_from else None,
                connected=tuple(map(IPv4Address, self.connected)),
            ),
            tunnel=self.tunnel,
            declines_tunnel=self.declines_tunnel,
            guard=self.guard,
            package_manager=self.package_manager,
            monitor=self._monitor(),
            projects=self.projects,
        ).with_part(
            StoreHost,
            store_config=self.store_config,
            credentials=HostCredentials(
                dict(self.secret_files),
                frozenset(self.exposed),
                self.running_token if up else None,
                self.running_certificate if up else "",
            ),
            backup=BackupUnit(self.backup_files, **self.backup),
            service=StoreService(**self.service),
        )

    def _monitor(self):
        """Build the monitor's facts by passing simulated output through the real parser."""
        files = self.monitor_files
        if not files:
            return monitor.MonitorFacts()
        answers = (
            files.get(monitor.OPTIONS, ""),
            files.get(monitor.CONFIG, ""),
            "".join(f"{sha256(text.encode()).hexdigest()}  {path}\n" for path, text in files.items()),
            "".join(f"{key}={value}\n" for key, value in self.monitor.items())
            if monitor.UNIT_FILE in files
            else "",
            f"600 0\n{files[monitor.KEY]}" if monitor.KEY in files else "",
        )
        asked = zip(monitor.question.queries, answers, strict=True)
        return monitor.question.parse([CommandResult(query, 0, answer, "") for query, answer in asked])


class Site:
    """Hosts, the networks that the store or the swarm holds, and which engines gossip with each other.

    ``nodes``: those of the swarm, by id: name and role, and ``gone`` of one that left or can't be reached.
    ``shared``: name -> [driver, scope, subnets, options, whether a swarm's is attachable].
    ``services``: those of the swarm, name -> its networks; ``secrets``: the names of its secrets.
    """

    def __init__(self, wanted=None):
        self.wanted = wanted or inventory_of(3)
        self.boxes = {n: SiteHost(n, its["address"]) for n, its in self.wanted["hosts"].items()}
        self.shared: dict = {}
        self.pool = "10.0.0.0/8"
        self.leader = True
        self.autolock = False
        self.granted = False
        self.islands = [list(self.boxes)]
        self.told = NOW
        self.issued: dict = {}
        self.taking_over = None
        self.nodes: dict = {}
        self.services: dict = {}
        self.secrets: list = []
        self.writes: list = []

    @property
    def fleet(self):
        """The fleet as fact gathering resolves it, if the inventory gives the number of servers or it is a
        swarm."""
        fleet = _parse_fleet_cached(json.dumps(self.wanted))
        hosts = {n: box.facts(self.shared) for n, box in self.boxes.items()}
        fleet = resolve_monitor(fleet, hosts)
        if fleet.backend == AUTO:
            fleet = replace(fleet, backend=backend.choose_backend(fleet, hosts)[0])
        etcd_is_wanted = fleet.backend == ETCD or fleet.store.is_etcd
        if fleet.has_store and not etcd_is_wanted and fleet.store.servers is None:
            return resolve_tunnel(fleet, hosts)
        return resolve_tunnel(with_backend(fleet, hosts), hosts)

    def agent_runs(self, name):
        if self.boxes[name].service.get("running"):
            return True
        container = self.boxes[name].containers.get(self.fleet.store.kind)
        return bool(container and container[1] and self.boxes[name].running)

    @property
    def store_runs(self):
        """Whether there is a quorum."""
        if self.fleet.store.external:
            return True
        servers = self.fleet.servers
        return 2 * sum(map(self.agent_runs, servers)) > len(servers)

    def serves(self, name):
        """Whether an engine reaches the store: its own host's agent, if there are several servers."""
        one = len(self.fleet.servers) <= 1 or self.fleet.store.is_etcd
        return self.store_runs and (one or self.agent_runs(name))

    def facts(self, fleet=None):
        """Return the facts of the site's fleet, or of one that a session has made of some of its hosts."""
        fleet = fleet or self.fleet
        if not fleet.has_store:
            return FleetFacts(
                fleet, {n: self.boxes[n].facts(self.shared) for n in fleet.names}, swarm=self.seen()
            )
        box = next((self.boxes[n] for n in fleet.agents if self.agent_runs(n)), None)
        store = None
        if fleet.store.external or (box and store_agent.is_managed_agent_running(box.facts(self.shared))):
            leader = self.leader and self.store_runs
            nodes = {
                f"{b.facts({}).advertised}:{ENGINE_PORT}"
                for b in self.boxes.values()
                if b.carries_flags and b.registered
            }
            place = fleet.store.external or box.address
            store = StoreFacts(
                f"{place}:8300" if leader else "",
                frozenset(nodes if leader else ()),
                admits=self.granted or fleet.store.is_etcd,
            )
        talking = [n for n, b in self.boxes.items() if b.carries_flags and b.gossips]
        views = {n: self._view(n, talking) for n in talking}
        named = fleet.names
        return FleetFacts(
            fleet,
            {n: self.boxes[n].facts(self.shared) for n in named},
            views={n: view for n, view in views.items() if n in named},
        ).with_part(
            ClusterFacts,
            store=store,
            credentials=None if self.fleet.store.is_etcd else CREDENTIALS,
            issuer=None if self.fleet.store.external else self.issuer(),
        )

    def seen(self):
        """Return the swarm as a manager of the fleet sees it, or None if no manager has a quorum."""
        asked = [
            box.member["node"] for box in self.boxes.values() if box.manages and box.name in self.fleet.names
        ]
        if not asked or not self.has_quorum:
            return None
        alive = [id_ for id_ in self.nodes if self._alive(id_)]
        leader = next(id_ for id_ in alive if self.nodes[id_]["role"] == "manager")
        nodes = {id_: self._node(id_, id_ in alive, id_ == leader) for id_ in self.nodes}
        return SwarmFacts(
            nodes, Cluster(pools=(self.pool,), autolock=self.autolock), contents=self._contents()
        )

    def _contents(self):
        on = {f"id of {name}" for name, its in self.shared.items() if its[1] == "swarm"}
        return SwarmContents(
            services=tuple(
                ServiceSummary(n, frozenset([*i, *(f"id of {its}" for its in i)]))
                for n, i in self.services.items()
            ),
            secrets=tuple(self.secrets),
            joined=tuple(
                OnNetwork(f"id of {name} on {box.name}", node, network)
                for box in self.boxes.values()
                for name, (_, runs, labels, *_) in box.containers.items()
                if runs and (node := box.member.get("node")) in self.nodes
                if (network := f"id of {labels.get(ANCHOR_LABEL)}") in on
            ),
        )

    def _node(self, id_, alive, leader):
        node = self.nodes[id_]
        manager = ("reachable" if alive else "unreachable") if node["role"] == "manager" else ""
        state = "ready" if alive else "down"
        return Node(
            id_, node["name"], node["role"], "active", state, node.get("address", ""), manager, leader
        )

    def _alive(self, id_):
        """Return whether a node is up. Nodes outside the site are, unless marked as gone."""
        box = next((b for b in self.boxes.values() if b.member.get("node") == id_), None)
        return box.running and box.member["state"] == "active" if box else not self.nodes[id_].get("gone")

    @property
    def has_quorum(self):
        managers = [id_ for id_, its in self.nodes.items() if its["role"] == "manager"]
        return 2 * sum(map(self._alive, managers)) > len(managers)

    def _join(self, box, manager):
        """Add a host to the swarm. Like a real engine, it creates docker_gwbridge at once."""
        assert box.running
        assert not box.member, f"{box.name} is in a swarm already"
        assert not box.carries_flags, "a cluster store forbids it"
        assert not box.live_restore, "live-restore forbids it"
        id_ = f"n{len(self.nodes) + 1}"
        while id_ in self.nodes:
            id_ += "x"
        role = "manager" if manager else "worker"
        self.nodes = self.nodes | {id_: {"name": box.hostname, "role": role, "address": box.at}}
        box.member = {"state": "active", "node": id_, "address": box.at, "manager": manager}
        box.networks = {"docker_gwbridge": []} | box.networks

    def _leave(self, box):
        assert box.member, f"{box.name} is in no swarm"
        on = [n for n, its in box.containers.items() if its[1] and its[2].get(ANCHOR_LABEL) in self.shared]
        assert box.rejoins or on == [], f"{box.name} still has {on} on a network"
        id_ = box.member["node"]
        box.member = {}
        self.nodes = self.nodes | {id_: self.nodes[id_] | {"gone": True}}
        if not any(its["role"] == "manager" and self._alive(i) for i, its in self.nodes.items()):
            assert [*self.services, *self.secrets] == [], "what users have goes with the swarm"
            self.nodes = {}
            self.shared = {n: its for n, its in self.shared.items() if its[1] != "swarm"}

    def _change_role(self, box, step):
        assert box.manages
        assert self.has_quorum
        role = "manager" if step.manager else "worker"
        node = self.nodes[step.node]
        assert node["role"] != role, "nothing to change"
        self.nodes = self.nodes | {step.node: node | {"role": role}}
        assert self.has_quorum, "that takes the quorum"
        for other in self.boxes.values():
            if other.member.get("node") == step.node:
                assert other.name == step.name
                other.member = other.member | {"manager": step.manager}

    def issuer(self):
        texts = {n: b.secret_files.get(consul.TLS) for n, b in self.boxes.items()}
        known = [secret.reveal() for b in self.boxes.values() if (secret := b.secret_files.get(CA_FILE))]
        return Issuer(
            self.taking_over or certificates.resolve_ca(known, self.told, FLEET_CA),
            {n: certificates.parse_certificate(secret.reveal()) for n, secret in texts.items() if secret},
            self.told,
            self.issued,
        )

    def _view(self, name, talking):
        island = next(i for i in self.islands if name in i)
        return GossipView(
            IPv4Address(self.boxes[name].at),
            tuple(GossipMember(n, IPv4Address(self.boxes[n].at), 7946, 1, 0) for n in talking if n in island),
        )

    def carry_out(self, plan):
        for stage in plan.stages:
            lived = self.store_runs and self.leader
            for step in stage.steps:
                self._do(step)
            servers = self.fleet.servers
            stopped = {
                step.host
                for step in stage.steps
                if step.host in servers
                and (
                    ("engine" in step.restarts and not self.boxes[step.host].service.get("running"))
                    or consul.CONTAINER in step.restarts
                    or etcd.CONTAINER in step.restarts
                )
            }
            assert not lived or len(servers) <= 1 or len(stopped) * 2 < len(servers), (
                f"{stage.title} takes the store's quorum"
            )
        if any(isinstance(step, LeaveSwarm) for step in plan.steps):
            assert not self.nodes or self.has_quorum, "the swarm that stays has no majority"

    def _do(self, step):
        box = self.boxes.get(step.host)
        match step:
            case RememberDecline() | ForgetDecline():
                box.declines_tunnel = isinstance(step, RememberDecline)
            case RecordBefore():
                box.before = step.before
            case WriteFile() | RemoveFile() if step.path == REJOIN_FILE:
                box.rejoins = isinstance(step, WriteFile)
            case WriteFile(path=consul.CONFIG | etcd.CONFIG):
                assert step.previous == box.store_config
                box.store_config = step.content
            case WriteFile():
                assert step.path == DROP_IN
                assert step.previous == box.drop_in
                box.drop_in = step.content
                if box.drop_ins == [step.replaces]:
                    box.drop_ins, box.overridden_by = [DROP_IN], ""
            case WriteSecret(path=monitor.KEY):
                assert step.there == (step.path in box.monitor_files)
                box.monitor_files = box.monitor_files | {step.path: step.content.reveal()}
            case RunMonitor() | StartMonitor():
                box.monitor_files = box.monitor_files | getattr(step, "files", {})
                if getattr(step, "starts", True):
                    assert box.monitor_files.keys() == {*monitor.FILES, monitor.KEY}
                    box.monitor = {"SubState": "running", "UnitFileState": "enabled"}
            case RemoveUnit() if {*step.files} & {*box.tuned}:
                box.tuned = [path for path in box.tuned if path not in step.files]
            case RemoveUnit(unit=monitor.UNIT):
                assert box.monitor_files.keys() <= set(step.files)
                box.monitor_files = {}
            case WriteSecret():
                assert step.there == (step.path in box.secret_files)
                box.secret_files[step.path] = step.content
                box.exposed = tuple(path for path in box.exposed if path != step.path)
            case GrantAccess():
                assert self.store_runs, "nobody is there to be told"
                self.granted = True
            case RemoveFile() if step.path == MIGRATION_FILE:
                box.migration = ""
            case RemoveFile() if step.path in box.secret_files:
                del box.secret_files[step.path]
            case RemoveFile(path=consul.CONFIG | etcd.CONFIG):
                box.store_config = ""
            case RemoveFile():
                if step.path in box.drop_ins:
                    assert step.with_folder != box.drop_in_folder, "it goes unless it was there before"
                    box.drop_ins = [path for path in box.drop_ins if path != step.path] or [DROP_IN]
                    box.drop_in = ""
                elif not step.path.startswith("/var/lib/overweave/proven/"):
                    assert step.path == RECORD_PATH
                    box.before = None
            case InstallUnit(unit=backup_timer.UNIT):
                assert step.previous == box.backup_files
                box.backup_files, box.backup = dict(step.files), box.backup | {"runs": True}
            case RemoveUnit(unit=backup_timer.UNIT):
                assert set(step.files) == set(box.backup_files)
                box.backup_files, box.backup = {}, {"runs": False}
            case InstallUnit(unit=address_unit.UNIT):
                assert step.previous == box.address_files
                box.address_files = dict(step.files)
            case RemoveUnit(unit=address_unit.UNIT):
                assert set(step.files) == set(box.address_files)
                box.address_files = {}
            case InstallUnit():
                assert step.previous == box.boot_files
                box.boot_files, box.boot_enabled = dict(step.files), True
            case RemoveUnit():
                assert set(step.files) - {ADDRESS_NOTES, KEPT_DOWN, f"{KEPT_DOWN}.new"} == set(box.boot_files)
                box.boot_files, box.boot_enabled = {}, False
            case RestartEngine():
                self._restart(box)
            case ProvideImage():
                assert box.running
                box.images = [*box.images, step.image]
            case RunContainer():
                assert box.running
                assert step.replace == (step.name in box.containers), (
                    "a name is taken, or there is nothing to replace"
                )
                assert step.spec["Image"] in box.images, f"{box.name} does not have {step.spec['Image']}"
                network = step.spec["HostConfig"]["NetworkMode"]
                assert network == "host" or network in self.shared, f"there is no network {network}"
                assert network == "host" or box.member or box.carries_flags
                box.containers[step.name] = [step.spec["Image"], True, step.spec["Labels"]]
                for volume in step.spec["HostConfig"].get("Binds", ()):
                    box.volumes = [*{*box.volumes, volume.split(":")[0]}]
                if network != "host" and "docker_gwbridge" not in box.networks:
                    box.networks = box.networks | {"docker_gwbridge": []}
                if step.name == consul.CONTAINER:
                    assert {consul.SECRETS, consul.TLS} <= box.secret_files.keys(), "it reads both"
                if step.name == etcd.CONTAINER:
                    assert {etcd.TRUSTED_CA_FILE, common.TLS} <= box.secret_files.keys(), "it reads both"
            case StartContainer():
                box.containers[step.name][1] = True
            case RunService():
                its = box.service
                assert step.previous == its.get("unit", "")
                assert step.replace == bool(its.get("running"))
                assert bool(step.new_data) != bool(its.get("data")), "it is there, or it is made"
                assert {consul.SECRETS, consul.TLS} <= box.secret_files.keys(), "it reads both"
                assert not self._has_store_in_its_engine(box), "it takes the ports"
                made_from = re.search(f"{SPEC_DIGEST_VARIABLE}=(.+)", step.content)[1]
                more = {"unit": step.content, "enabled": True, "running": True, "data": True}
                box.service = its | more | {"made_from": made_from, "replaced": False}
            case StartService():
                box.service = box.service | {"running": True}
            case RemoveService():
                box.service = {"program": box.service["program"]}
                self.granted = False
            case MoveStore(to="service"):
                del box.containers[consul.CONTAINER]
                box.volumes = [v for v in box.volumes if v != consul.VOLUME]
                box.images = [i for i in box.images if i != step.image]
                box.service = box.service | {"data": True}
            case MoveStore():
                box.service = {"program": box.service["program"]}
                box.volumes = [*box.volumes, consul.VOLUME]
            case AwaitAgent():
                assert self.agent_runs(step.host)
                assert all(map(self.agent_runs, step.others))
            case AwaitLeader():
                assert self.store_runs, "no store runs that could elect a leader"
                self.leader = True
            case JoinGossip():
                assert self.store_runs, "without a store engines never gossip"
                for other in self.boxes.values():
                    assert other.carries_flags, f"{other.name} does not gossip"
                    assert self.serves(other.name), f"{other.name} has no store"
                    assert step.addresses[other.name] == other.at
                    other.gossips = other.registered = True
                self.islands = [list(self.boxes)]
            case PassGate():
                for name in step.hosts:
                    assert self.boxes[name].running
                if step.nodes:
                    assert all(map(self.serves, step.hosts)), "without a store engines never register"
                    assert set(step.nodes) == set(step.hosts)
                for name, address in step.gossip.items():
                    other = self.boxes[name]
                    assert other.carries_flags, f"{name} does not gossip"
                    assert address == other.at
                    other.gossips = other.registered = True
                if len(step.gossip) == len(self.boxes):
                    self.islands = [list(self.boxes)]
            case InitSwarm():
                assert not self.nodes, "there is a swarm already"
                assert step.address == box.at
                self._join(box, manager=True)
                self.pool = step.pool or "10.0.0.0/8"
                box.member |= {"pools": (self.pool,)}
                first = f"{self.pool.partition('/')[0]}/24"
                self.shared = self.shared | {"ingress": ["overlay", "swarm", [first], {}, False]}
            case ResizeIngress():
                driver, scope, subnets, _, joinable = self.shared["ingress"]
                options = {MTU_OPTION: str(step.mtu)} | ({"encrypted": ""} if step.encrypted else {})
                self.shared = self.shared | {"ingress": [driver, scope, subnets, options, joinable]}
            case JoinSwarm():
                assert self.boxes[step.via].manages, f"{step.via} has no token to give"
                assert self.has_quorum
                assert step.address == box.at
                assert step.remotes[0] == join_address_port(self.boxes[step.via].at, 2377)
                assert join_address_port(box.at, 2377) not in step.remotes
                self._join(box, manager=step.manager)
            case ReserveAddresses():
                assert box.manages
                assert step.network in self.shared
                assert step.nodes == len(self.nodes)
                self.services = self.services | {RESERVATION_SERVICE: [step.network]}
            case EndReservation():
                del self.services[RESERVATION_SERVICE]
            case AwaitGossip():
                assert len(step.engines) == len(self.nodes)
            case SpreadNames():
                assert all(name in self.boxes[host].containers for host, name in step.anchors.items())
            case ChangeRole():
                self._change_role(box, step)
            case TakeOverSwarm():
                assert not self.has_quorum
                others = (id_ for id_ in self.nodes if id_ != box.member["node"])
                self.nodes = self.nodes | {id_: self.nodes[id_] | {"role": "worker"} for id_ in others}
            case UnlockSwarm():
                assert box.member["state"] == "locked"
                box.member = box.member | {"state": "active"}
            case RetireServer():
                box.containers[consul.CONTAINER][1] = False
            case RecoverQuorum():
                for other in self.boxes.values():
                    if not other.running:
                        other.store_config = ""
            case ForgetAddresses():
                books = {name: book for name, book in box.projects.books.items() if name != step.project.name}
                box.projects = replace(box.projects, books=books)
            case LeaveSwarm():
                self._leave(box)
            case RemoveNode():
                assert box.manages
                assert self.nodes[step.node]["role"] == "worker", "it must be demoted before"
                assert not self._alive(step.node)
                self.nodes = {i: its for i, its in self.nodes.items() if i != step.node}
            case CreateNetwork(name="docker_gwbridge"):
                assert step.name not in box.networks
                assert box.running
                box.networks = box.networks | {step.name: [c["Subnet"] for c in step.spec["IPAM"]["Config"]]}
            case CreateNetwork() if step.spec.get("Attachable"):
                assert box.manages
                assert self.has_quorum
                assert step.name not in self.shared
                spec = step.spec
                subnets = [c["Subnet"] for c in spec["IPAM"]["Config"]]
                self.shared = self.shared | {step.name: [spec["Driver"], "swarm", subnets, spec["Options"]]}
            case CreateNetwork():
                assert box.carries_flags
                assert self.store_runs, "a global network needs its store"
                spec = step.spec
                self.shared[step.name] = (
                    spec["Driver"], "global", [c["Subnet"] for c in spec["IPAM"]["Config"]], spec["Options"],
                )  # fmt: skip
            case RemoveNetwork():
                if step.name in box.networks:
                    box.networks = {n: s for n, s in box.networks.items() if n != step.name}
                else:
                    for other in self.boxes.values():
                        joined = [
                            n for n, its in other.containers.items() if n.startswith("overweave-") and its[1]
                        ]
                        assert joined == [], f"{other.name} still has {joined} on the network"
                    assert box.shows(step.name, self.shared[step.name][1])
                    del self.shared[step.name]
            case RemoveContainer():
                del box.containers[step.name]
            case RemoveVolume():
                assert not {consul.CONTAINER, etcd.CONTAINER} & box.containers.keys(), "the volume is in use"
                box.volumes = [v for v in box.volumes if v != step.name]
                self.granted = False
            case InstallPackages():
                has = replace(box.tunnel.tools, wg=True, nft=True, program="wireguard-go" in step.packages)
                box.tunnel = replace(box.tunnel, tools=has, packages=step.packages)
            case InstallTunnel():
                tools = box.tunnel.tools
                assert tools.wg
                assert tools.kernel or (tools.program and tools.device)
                assert step.previous == box.tunnel.files
                its = replace(box.tunnel, files=dict(step.files), enabled=True, active=True)
                peers = its.running.peers if its.running else ()
                its = replace(its, running=RunningTunnel(f"key of {box.name}", its.settings.port, peers))
                box.tunnel, own = its, str(its.settings.address)
                box.interfaces = box.interfaces | {INTERFACE: [its.settings.mtu, own]}
                box.routes = box.routes | {str(its.settings.address.network): INTERFACE}
            case ConnectTunnel():
                self._connect(step)
            case RouteOverlay():
                for name in step.hosts:
                    its, routes = self.boxes[name].tunnel, step.compute_routes(name)
                    assert its.running
                    self.boxes[name].tunnel = replace(its, routes=routes, routed=bool(routes.ports))
            case ProvePairs():
                self._prove_ways()
            case ClosePorts():
                assert box.tunnel.tools.nft
                assert step.previous == box.tunnel.closed
                box.tunnel = replace(box.tunnel, closed=step.ports)
            case SetGuard():
                assert step.previous == box.guard.files
                box.guard = GuardFacts(dict(step.files))
            case RemoveGuard():
                box.guard = GuardFacts()
            case RemoveTunnel():
                keeps = box.tunnel.settings and box.tunnel.settings.keeps
                assert keeps or not box.carries_flags
                assert keeps or not box.member, "its swarm is in there"
                box.routes = {to: via for to, via in box.routes.items() if via != INTERFACE}
                box.interfaces = {name: its for name, its in box.interfaces.items() if name != INTERFACE}
                box.tunnel = TunnelFacts(box.tunnel.tools, packages=box.tunnel.packages)
            case RemovePackages():
                assert not box.tunnel.files, "the tunnel runs with them"
                has = box.tunnel.tools
                brought = {
                    "wg": "wireguard-tools" in step.packages,
                    "program": "wireguard-go" in step.packages,
                    "nft": "nftables" in step.packages,
                }
                box.tunnel = TunnelFacts(
                    replace(has, **{what: False for what, its in brought.items() if its})
                )
            case RemoveImage():
                assert step.name not in [image for image, *_ in box.containers.values()], (
                    "the image is in use"
                )
                box.images = [i for i in box.images if i != step.name]
            case _ if isinstance(step, BEYOND_THE_MODEL):
                pass
            case _:
                raise AssertionError(f"the site does not know {step!r}")

    def _prove_ways(self):
        """Assert that both directions of each pair take the same path, with no closed port on it."""

        def inside(one, other):
            if one.at != one.address:
                return True
            return one.tunnel.routes.covers_all_hosts or other.at in one.tunnel.routes.only

        for one, other in permutations((self.boxes[name] for name in self.fleet.names), 2):
            assert inside(one, other) == inside(other, one)
            assert inside(one, other) or not other.tunnel.closed

    def _connect(self, step):
        for name, entries in step.entries.items():
            tunnel = self.boxes[name].tunnel
            assert tunnel.running
            assert step.previous[name] == tunnel.peers
            known = [replace(e, key=e.key or self.boxes[e.host].tunnel.key) for e in entries]
            peers = tuple(
                TunnelPeer(e.key, e.endpoint, tuple(map(IPv4Network, {*e.allowed, *e.kept})), handshake=1)
                for e in known
            )
            text = "".join(entry.text() for entry in known)
            self.boxes[name].tunnel = replace(
                tunnel, peers=text, running=replace(tunnel.running, peers=peers)
            )

    def _has_store_in_its_engine(self, box):
        return box.containers.get(consul.CONTAINER, [None, False])[1]

    def _restart(self, box):
        lines = [line for line in box.drop_in.splitlines() if line.startswith("ExecStart=")]
        line = lines[-1].partition("=")[2] if lines else box.exec_start
        box.arguments = [word for word in line.split() if not word.startswith("$")]
        box.running, box.started, box.stray_threads = True, box.started + 1, 0
        box.registered = box.gossips = self.serves(box.name)
        text = box.secret_files.get(ENGINE_ENV_FILE)
        text = text.reveal() if text and ENGINE_ENV_FILE in box.drop_in else ""
        box.running_token, box.running_certificate = parse_engine_token(text), parse_engine_fingerprint(text)


_parse_fleet_cached = functools.cache(load.parse_fleet)


def inventory_of(count, **more):
    hosts = {f"host{n}": {"address": f"10.0.0.{10 + n}"} for n in range(1, count + 1)}
    archives = {"consul:1.8.7": "consul.tar", "busybox:1.36": "busybox.tar"}
    wanted = {"hosts": hosts, "store": {"image": "consul:1.8.7"}, "images": {"archives": archives}}
    return wanted | more


def format_plan_lines(plan):
    """Yield a line for each stage and step of a plan, with the step's reason and what it restarts."""
    for stage in plan.stages:
        yield f"-- {stage.title}"
        for step in stage.steps:
            suffix = ""
            if isinstance(step, RecordBefore):
                suffix += f" {step.before.text()}"
            if isinstance(step, RemoveFile) and step.with_folder:
                suffix += " and its folder"
            if isinstance(step, JoinGossip):
                suffix += " " + ", ".join(f"{n}={a}" for n, a in step.addresses.items())
            if step.restarts:
                suffix += f" [restarts {', '.join(step.restarts)}]"
            if step.destructive:
                suffix += " [destructive]"
            yield f"{step.host or 'all'}: {step}{suffix} ({step.why})"
