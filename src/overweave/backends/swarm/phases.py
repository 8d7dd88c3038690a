"""The phases of a deployment in a swarm. `deploy` has their order. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from overweave.core.engine_versions import version
from overweave.core.ip import is_ipv6, with_port
from overweave.core.model import Fleet
from overweave.overlay import address_unit, anchor, boot_unit
from overweave.overlay.addresses import Advertise, addresses
from overweave.overlay.free_subnets import swarm_pool
from overweave.overlay.images import provide_images
from overweave.overlay.network import (
    mtu_option,
    network_differences,
    network_spec,
    remove_anchors,
    remove_left_over_probes,
    spec_of,
)
from overweave.remote.facts.before import Before
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import Member, Node
from overweave.remote.steps import (
    ChangeAutolock,
    ChangeRole,
    CreateNetwork,
    InitSwarm,
    JoinSwarm,
    RecordBefore,
    RemoveNetwork,
    RemoveNode,
    ResizeIngress,
    RestartEngine,
    Stage,
    Step,
)

from . import nodes as swarm_nodes
from .endpoints import control_addresses, manager_ports

FIRST_WITH_INGRESS = (17, 5)
"""The first engines on which this network can be replaced."""


@dataclass(frozen=True)
class Deployment:
    """The facts of hosts whose engines all run, and what follows from them for the whole deployment."""

    facts: FleetFacts

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    @cached_property
    def advertise(self) -> dict[str, Advertise]:
        return addresses(self.facts)[0]

    @cached_property
    def control(self) -> dict[str, Advertise]:
        return control_addresses(self.facts)

    @cached_property
    def ports(self) -> dict[str, int]:
        return manager_ports(self.facts)

    @cached_property
    def members(self) -> dict[str, Member]:
        return {name: self.facts.hosts[name].member for name in self.fleet.names}

    @cached_property
    def lost_nodes(self) -> list[Node]:
        return swarm_nodes.lost_nodes(self.facts)

    @property
    def manager_now(self) -> str:
        """A manager of the existing swarm; "" for none."""
        return next((name for name, member in self.members.items() if member.active and member.manager), "")

    @cached_property
    def via(self) -> str:
        """The manager that makes the changes to the whole swarm."""
        return self.manager_now or self.fleet.managers[0]

    @property
    def others(self) -> list[str]:
        """All hosts, without the one that begins a new swarm."""
        return [name for name in self.fleet.names if name != self.via or self.manager_now]

    @cached_property
    def joining(self) -> list[JoinSwarm]:
        """One step for each host that joins."""
        return [self._join(name) for name in self.others if not self.members[name].there]

    @cached_property
    def roles(self) -> list[ChangeRole]:
        """One step for each worker that becomes a manager, and for each manager that becomes a worker."""
        members = {name: self.members[name] for name in self.others}
        return [
            self._change_role(name)
            for name, member in members.items()
            if member.there and member.manager != self._will_manage(name)
        ]

    @cached_property
    def network(self) -> list[Step]:
        """The steps to the wanted network."""
        return _change_network(self.facts, self.via)

    @property
    def network_is_replaced(self) -> bool:
        return any(isinstance(step, RemoveNetwork) for step in self.network)

    def _will_manage(self, name: str) -> bool:
        # If a manager's machine was reinstalled, the swarm has one manager too few.
        hostname = self.facts.hosts[name].identity.hostname
        was_manager = any(node.manager and node.name == hostname for node in self.lost_nodes)
        return name in self.fleet.managers or was_manager

    def _join(self, name: str) -> JoinSwarm:
        address, port = self.control[name].address, self.ports[name]
        # Managers of an existing swarm may have other addresses than those for containers.
        known = self.members[self.via].remotes
        new = (n for n in (self.via, *self.fleet.managers) if not (known and self.members[n].there))
        remotes = dict.fromkeys((*known, *(with_port(self.control[n].address, self.ports[n]) for n in new)))
        return JoinSwarm(
            name,
            "containers of all hosts share its networks",
            address,
            self.via,
            tuple(remote for remote in remotes if remote != with_port(address, port)),
            self._will_manage(name),
            port,
            self.advertise[name].address,
        )

    def _change_role(self, name: str) -> ChangeRole:
        node = self.members[name].node
        if self._will_manage(name):
            return ChangeRole(self.via, "it is one of the wanted managers", node, name, True)
        # A manager can't demote itself. The managers that stay have already been promoted.
        demoted_by = next((manager for manager in self.fleet.managers if manager != name), self.via)
        return ChangeRole(demoted_by, "it is not one of the wanted managers", node, name, False)


def start_engines(facts: FleetFacts) -> Stage:
    """Start the engines that are down."""
    engines = {name: facts.hosts[name].engine for name in facts.fleet.names}
    down = [name for name, engine in engines.items() if isinstance(engine, Engine) and not engine.running]
    return Stage("engines", tuple(RestartEngine(name, "the engine is down", ()) for name in down))


def prepare_hosts(deployment: Deployment) -> Stage:
    """Note how each host is now, and give it what it needs before it joins."""
    fleet, facts = deployment.fleet, deployment.facts
    steps: list[Step] = []
    for name in fleet.names:
        host = facts.hosts[name]
        assert isinstance(host.engine, Engine)
        steps += remove_left_over_probes(host)
        if host.before is None:
            networks = frozenset(network.name for network in host.engine.networks)
            before = Before(networks, host.engine.images, host.drop_in_folder, host.engine.member.there)
            steps.append(RecordBefore(name, "first deployment on this host", before))
    for name in fleet.names:
        steps += (image for image in provide_images(fleet, facts.hosts[name]) if image.archive is None)
        steps += _equip(deployment, name) if deployment.manager_now else ()
        address = deployment.advertise[name].address
        steps += address_unit.update(fleet.host(name), facts.hosts[name].address_unit, address)
    return Stage("images and notes", tuple(steps))


def _equip(deployment: Deployment, name: str) -> list[Step]:
    """The uploads and the boot unit. Hosts of a new swarm get them while they wait for each other."""
    host = deployment.facts.hosts[name]
    return [
        *(image for image in provide_images(deployment.fleet, host) if image.archive is not None),
        *boot_unit.install(name, host.boot, deployment.advertise[name].address, {}),
    ]


def remove_local_networks(deployment: Deployment) -> Stage:
    """Remove each host's own network with the name of the overlay, such as a bridge.

    Containers would join it instead.
    """
    wanted = deployment.fleet.network.name
    steps = []
    for name in deployment.fleet.names:
        engine = deployment.facts.hosts[name].engine
        network = engine.network(wanted) if isinstance(engine, Engine) else None
        if network and network.scope == "local":
            why = "; ".join(network_differences(deployment.facts, network))
            steps.append(RemoveNetwork(name, why, network.name, spec_of(network)))
    return Stage("hosts' own networks of this name", tuple(steps))


def begin_swarm(deployment: Deployment) -> Stage:
    """Begin a swarm on the first of its managers."""
    if deployment.manager_now:
        return Stage("the swarm", ())
    first = deployment.via
    address, port = deployment.advertise[first].address, deployment.fleet.swarm.port
    init = InitSwarm(first, "it is the first of its managers", address, port, swarm_pool(deployment.facts))
    meanwhile = (step for name in deployment.others for step in _equip(deployment, name))
    return Stage("the swarm", (init, *_resize_ingress(deployment, first), *meanwhile))


def _resize_ingress(deployment: Deployment, first: str) -> list[Step]:
    """In a tunnel or over IPv6, full packets of the engines' own size don't fit."""
    engine, over_ipv6 = deployment.facts.hosts[first].engine, is_ipv6(deployment.advertise[first].address)
    if not (deployment.fleet.tunnel or over_ipv6) or not isinstance(engine, Engine):
        return []
    if version(engine.version) < FIRST_WITH_INGRESS:
        return []
    why = "the header of IPv6 needs room" if over_ipv6 else "its packets have to fit into the tunnel"
    return [ResizeIngress(first, why, mtu_option(deployment.facts, None))]


def remove_lost_nodes(deployment: Deployment) -> Stage:
    """Remove the former nodes of hosts that have left the swarm or were reinstalled."""
    steps = (step for node in deployment.lost_nodes for step in remove_node(node, deployment.via))
    return Stage("nodes that are gone", tuple(steps))


def join_managers(deployment: Deployment) -> Iterator[Stage]:
    """Let the other managers join: one by one, unless the swarm is new.

    Each one changes what a majority is. The leader admits them in turn anyway (swarmkit, ``raft.Node.Join``),
    but a swarm in use must not get a second one while the first may still fail.
    """
    steps = tuple(step for step in deployment.joining if step.manager)
    if deployment.manager_now:
        yield from (Stage("a manager of the swarm", (step,)) for step in steps)
    else:
        yield Stage("managers of the swarm", (*steps, *_equip(deployment, deployment.via)))


def join_workers(deployment: Deployment) -> Stage:
    """Let the workers join, many at once."""
    workers = tuple(step for step in deployment.joining if not step.manager)
    return Stage("workers of the swarm", workers, in_turns=True)


def promote_managers(deployment: Deployment) -> Iterator[Stage]:
    """Promote workers to managers, one by one."""
    for step in deployment.roles:
        if step.manager:
            yield Stage("more managers", (step,))


def change_autolock(deployment: Deployment) -> Stage:
    """Switch autolock on or off, as the inventory says. A new swarm does not have it."""
    wanted = deployment.fleet.swarm.autolock
    swarm = deployment.facts.swarm
    if wanted is None or wanted == (swarm.cluster.autolock if swarm else False):
        return Stage("lock of managers", ())
    why = "keep that: `fab swarm-unlock-key FILE`" if wanted else "the inventory says so"
    return Stage("lock of managers", (ChangeAutolock(deployment.via, why, wanted),))


def remove_old_network(deployment: Deployment) -> Iterator[Stage]:
    """Remove the network, with its anchors, if it differs from the wanted one."""
    if deployment.network_is_replaced:
        yield Stage("old anchors", tuple(remove_anchors(deployment.facts, "its network is replaced")))
        yield Stage("old network", tuple(s for s in deployment.network if isinstance(s, RemoveNetwork)))


def create_network(deployment: Deployment) -> Stage:
    """Create the network that containers of all hosts share."""
    return Stage("network", tuple(s for s in deployment.network if isinstance(s, CreateNetwork)))


def run_anchors(deployment: Deployment) -> Stage:
    """Run a small container on each host, which keeps the host in the overlay."""
    created = any(isinstance(step, CreateNetwork) for step in deployment.network)
    steps = anchor.anchors(deployment.facts, gone=deployment.network_is_replaced, anew=created)
    return Stage("anchors", tuple(steps), in_turns=True)


def demote_managers(deployment: Deployment) -> Iterator[Stage]:
    """Demote managers that are not wanted any more, one by one."""
    for step in deployment.roles:
        if not step.manager:
            yield Stage("fewer managers", (step,))


def remove_node(node: Node, at: str, why: str = "its host is another node now") -> list[Step]:
    """The steps that remove a node. ``at``: the manager that does it. A lost manager is demoted first,
    because it counts for the majority until then."""
    demoted: list[Step] = [ChangeRole(at, why, node.id, node.name, False)] if node.manager else []
    return [*demoted, RemoveNode(at, why, node.id, node.name)]


def _change_network(facts: FleetFacts, at: str) -> list[Step]:
    engine = facts.hosts[at].engine
    network = engine.network(facts.fleet.network.name) if isinstance(engine, Engine) else None
    spec = network_spec(facts)
    create = CreateNetwork(at, "containers of all hosts share it", facts.fleet.network.name, spec)
    if network is None or network.scope == "local":
        return [create]
    if differences := network_differences(facts, network):
        return [RemoveNetwork(at, "; ".join(differences), network.name, spec_of(network)), create]
    return []
