"""A deployment in a swarm, phase by phase, on engines from 1.13 to today. Pure.

No engine restarts, and no engine's configuration changes. Managers keep the state by raft (TCP 2377), all
engines gossip on port 7946 with the swarm's keys, and containers join an attachable network by its name.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from overweave.core.engine_versions import version
from overweave.core.frozen import frozen
from overweave.core.ip import is_ipv6, with_port
from overweave.core.model import Fleet
from overweave.overlay import address_unit, anchor, boot_unit
from overweave.overlay.addresses import Advertise
from overweave.overlay.free_subnets import swarm_pool
from overweave.overlay.images import provide_images
from overweave.overlay.network import mtu_option, new_mtu, remove_left_over_probes
from overweave.overlay.phases import make_plan_of
from overweave.overlay.planner import (
    Planner,
    create_network,
    record_first_state,
    remove_old_network,
    run_anchors,
    start_engines,
)
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import Node, SwarmMembership
from overweave.remote.steps import (
    ChangeAutolock,
    ChangeRole,
    InitSwarm,
    JoinSwarm,
    Plan,
    RemoveNode,
    ResizeIngress,
    Stage,
    Step,
)
from overweave.remote.steps.swarm_network import AwaitGossip, EndReservation, ReserveAddresses, SpreadNames

from . import nodes as swarm_nodes
from .endpoints import control_addresses, manager_ports
from .managers import active_managers, with_managers

FIRST_WITH_INGRESS = (17, 5)
"""The first engines whose ingress network can be replaced."""
FIRST_WITH_NODE_ADDRESSES = (18, 9)
"""The first engines whose node gets an address on a network only when it has a task there."""
TOLD_DIRECTLY = 4
"""An engine gossips to three others at once, so in a fleet of this size no news depends on chance."""


@frozen
class SwarmPlanner(Planner):
    """The facts of hosts whose engines all run, and what follows from them for the whole deployment."""

    @cached_property
    def control(self) -> dict[str, Advertise]:
        return control_addresses(self.facts)

    @cached_property
    def ports(self) -> dict[str, int]:
        return manager_ports(self.facts)

    @cached_property
    def members(self) -> dict[str, SwarmMembership]:
        return {name: self.facts.hosts[name].member for name in self.fleet.names}

    @cached_property
    def lost_nodes(self) -> list[Node]:
        return swarm_nodes.lost_nodes(self.facts)

    @cached_property
    def manager_now(self) -> str:
        """A manager of the existing swarm; "" for none."""
        return next(iter(active_managers(self.facts)), "")

    @cached_property
    def via(self) -> str:
        return self.manager_now or self.fleet.managers[0]

    @property
    def others(self) -> list[str]:
        """All hosts, without the one that initializes a new swarm."""
        return [name for name in self.fleet.names if name != self.via or self.manager_now]

    @cached_property
    def joining(self) -> list[JoinSwarm]:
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
    def starts_afresh(self) -> bool:
        """Whether the swarm is new, so that it has nothing but what this plan creates, and its engines are
        recent enough for the steps around its first containers."""
        oldest = min(version(engine.version) for engine in self.facts.engines.values())
        return not self.manager_now and self.creates_network and oldest >= FIRST_WITH_NODE_ADDRESSES

    @property
    def reserves(self) -> bool:
        """For a moment, a host has three addresses: for its node, its reservation and its anchor."""
        hosts = len(self.fleet.names)
        return self.starts_afresh and hosts > 1 and self.fleet.network.subnet.num_addresses > 4 * hosts

    @property
    def may_miss_news(self) -> bool:
        return self.starts_afresh and len(self.fleet.names) > TOLD_DIRECTLY

    def existing_networks(self) -> dict[str, NetworkFact]:
        """Local ones go earlier, in `remove_local_networks`."""
        return {name: n for name, n in super().existing_networks().items() if n.scope != "local"}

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
            new=not self.manager_now,
        )

    def _change_role(self, name: str) -> ChangeRole:
        node = self.members[name].node
        if self._will_manage(name):
            return ChangeRole(self.via, "it is one of the wanted managers", node, name, True)
        # A manager can't demote itself. The managers that stay have already been promoted.
        demoted_by = next((manager for manager in self.fleet.managers if manager != name), self.via)
        return ChangeRole(demoted_by, "it is not one of the wanted managers", node, name, False)


def prepare_hosts(planner: SwarmPlanner) -> Stage:
    """Record how each host is now, and give it what it needs before it joins."""
    fleet, facts = planner.fleet, planner.facts
    steps: list[Step] = []
    for name in fleet.names:
        steps += [*remove_left_over_probes(facts.hosts[name]), *record_first_state(facts.hosts[name])]
    for name in fleet.names:
        steps += (image for image in provide_images(fleet, facts.hosts[name]) if image.pulls)
        steps += _equip(planner, name) if planner.manager_now else ()
        address = planner.advertise[name].address
        steps += address_unit.update(fleet.host(name), facts.hosts[name].address_unit, address)
    return Stage("images and notes", tuple(steps))


def _equip(planner: SwarmPlanner, name: str) -> list[Step]:
    """The uploads and the boot unit. Hosts of a new swarm get them while they wait for each other."""
    host = planner.facts.hosts[name]
    return [
        *(image for image in provide_images(planner.fleet, host) if not image.pulls),
        *boot_unit.install(name, host.boot, planner.advertise[name].address, {}),
    ]


def remove_local_networks(planner: SwarmPlanner) -> Stage:
    """Remove each host's own network with the name of the overlay, such as a bridge.

    Containers would join it instead.
    """
    steps = []
    for name in planner.fleet.names:
        network = planner.facts.hosts[name].network(planner.fleet.network.name)
        if network and network.scope == "local":
            steps += planner.remove_if_different(name, network)
    return Stage("hosts' own networks of this name", tuple(steps))


def begin_swarm(planner: SwarmPlanner) -> Stage:
    """Initialize a swarm on the first of its managers."""
    if planner.manager_now:
        return Stage("the swarm", ())
    first = planner.via
    address, port = planner.advertise[first].address, planner.fleet.swarm.port
    init = InitSwarm(first, "it is the first of its managers", address, port, swarm_pool(planner.facts))
    meanwhile = (step for name in planner.others for step in _equip(planner, name))
    return Stage("the swarm", (init, *_resize_ingress(planner, first), *meanwhile))


def _resize_ingress(planner: SwarmPlanner, first: str) -> list[Step]:
    """In a tunnel, over IPv6 or on a narrow underlay, full packets of the engines' own size don't fit."""
    engine, over_ipv6 = planner.facts.engines[first], is_ipv6(planner.advertise[first].address)
    size = mtu_option(planner.facts, new_mtu(planner.facts))
    if not (planner.fleet.tunnel or over_ipv6 or size < 1500) or version(engine.version) < FIRST_WITH_INGRESS:
        return []
    below = "tunnel" if planner.fleet.tunnel else "underlay"
    why = "the header of IPv6 needs room" if over_ipv6 else f"its packets have to fit into the {below}"
    return [ResizeIngress(first, why, size)]


def remove_lost_nodes(planner: SwarmPlanner) -> Stage:
    """Remove the former nodes of hosts that have left the swarm or were reinstalled."""
    steps = (step for node in planner.lost_nodes for step in remove_node(node, planner.via))
    return Stage("nodes that are gone", tuple(steps))


def join_managers(planner: SwarmPlanner) -> Iterator[Stage]:
    """Let the other managers join: one by one, unless the swarm is new.

    Each one changes what a majority is. The leader admits them in turn anyway (swarmkit, ``raft.Node.Join``),
    but a swarm in use must not get a second one while the first may still fail.
    """
    steps = tuple(step for step in planner.joining if step.manager)
    if planner.manager_now:
        yield from (Stage("a manager of the swarm", (step,)) for step in steps)
    else:
        yield Stage("managers of the swarm", (*steps, *_equip(planner, planner.via)))


def join_workers(planner: SwarmPlanner) -> Stage:
    """Let the workers join, many at once."""
    workers = tuple(step for step in planner.joining if not step.manager)
    return Stage("workers of the swarm", workers, in_turns=True)


def promote_managers(planner: SwarmPlanner) -> Iterator[Stage]:
    """Promote workers to managers, one by one."""
    for step in planner.roles:
        if step.manager:
            yield Stage("more managers", (step,))


def change_autolock(planner: SwarmPlanner) -> Iterator[Stage]:
    """Switch autolock on or off, as the inventory says. A new swarm does not have it."""
    wanted = planner.fleet.swarm.autolock
    swarm = planner.facts.swarm
    if wanted is not None and wanted != (swarm.cluster.autolock if swarm else False):
        why = "save the key: `fab swarm-unlock-key FILE`" if wanted else "the inventory says so"
        yield Stage("lock of managers", (ChangeAutolock(planner.via, why, wanted),))


def reserve_addresses(planner: SwarmPlanner) -> Iterator[Stage]:
    """Give each node of a new swarm its address on the network, before the anchors ask for theirs."""
    if planner.reserves:
        fleet, why = planner.fleet, "a container that comes before its node's address hangs for 20 s"
        step = ReserveAddresses(planner.via, why, fleet.network.name, fleet.images.probe, len(fleet.names))
        yield Stage("addresses of nodes", (step,))


def await_gossip(planner: SwarmPlanner) -> Iterator[Stage]:
    """Wait until the engines of a new swarm have heard of each other."""
    if planner.may_miss_news:
        why = "a container does not start while another engine ignores its own"
        yield Stage("gossip", (AwaitGossip("", why, planner.fleet.names),))


def spread_names(planner: SwarmPlanner) -> Iterator[Stage]:
    """Make sure that each engine of a new swarm has heard of all anchors."""
    fleet = planner.fleet
    if planner.may_miss_news:
        anchors = {name: anchor.name(fleet, name) for name in fleet.names}
        why = "an engine that misses one in the gossip learns of it up to a minute later"
        yield Stage("names", (SpreadNames("", why, fleet.network.name, anchors),))


def end_reservation(planner: SwarmPlanner) -> Iterator[Stage]:
    """Remove the service that has reserved the addresses."""
    if planner.reserves:
        yield Stage(
            "end of the reservation", (EndReservation(planner.via, "the anchors keep the addresses"),)
        )


def demote_managers(planner: SwarmPlanner) -> Iterator[Stage]:
    """Demote managers that are not wanted any more, one by one."""
    for step in planner.roles:
        if not step.manager:
            yield Stage("fewer managers", (step,))


def remove_node(node: Node, at: str, why: str = "its host is another node now") -> list[Step]:
    """The steps that remove a node. ``at``: the manager that does it. A lost manager is demoted first,
    because it counts for the majority until then."""
    demoted: list[Step] = [ChangeRole(at, why, node.id, node.name, False)] if node.manager else []
    return [*demoted, RemoveNode(at, why, node.id, node.name)]


PHASES = (
    prepare_hosts,
    remove_local_networks,
    begin_swarm,
    remove_lost_nodes,
    join_managers,
    join_workers,
    promote_managers,
    change_autolock,
    remove_old_network,
    create_network,
    reserve_addresses,
    await_gossip,
    run_anchors,
    spread_names,
    end_reservation,
    demote_managers,
)


def deployment(facts: FleetFacts) -> Plan:
    return start_engines(facts) or make_plan_of(PHASES, SwarmPlanner(facts))


def managed(fleet: Fleet, plan: Plan) -> Fleet:
    """The fleet, with the hosts marked that join as managers by this plan."""
    joined = {step.host for step in plan.steps if isinstance(step, JoinSwarm) and step.manager}
    return with_managers(fleet, joined) if joined else fleet
