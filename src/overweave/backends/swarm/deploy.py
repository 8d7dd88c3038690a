"""A deployment in a swarm, phase by phase, on engines from 1.13 to today. Pure.

No engine restarts, and no engine's configuration changes. Managers keep the state by raft (TCP 2377), all
engines gossip on port 7946 with the swarm's keys, and containers join an attachable network by its name.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from overweave.core.engine_versions import parse_docker_version
from overweave.core.frozen import frozen
from overweave.core.ip import is_ipv6, join_address_port
from overweave.core.model import ENCRYPTED
from overweave.fleet.interface.advertise import Advertise
from overweave.network.engines.images import provide_images
from overweave.network.planning import anchor
from overweave.network.planning.network import (
    choose_new_underlay_mtu,
    compute_mtu_option,
    remove_left_over_probes,
)
from overweave.network.planning.phases import make_plan_of
from overweave.network.planning.planner import (
    Planner,
    create_network,
    record_first_state,
    remove_old_network,
    run_anchors,
    start_engines,
)
from overweave.network.underlay.free_subnets import choose_free_swarm_pool
from overweave.network.underlay.public_paths import is_on_public_ipv6
from overweave.network.units import address_unit, boot_unit
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import Node, SwarmMembership
from overweave.remote.steps import InitSwarm, JoinSwarm, Plan, RemoveNode, Stage, Step

from . import nodes as swarm_nodes
from .endpoints import choose_control_addresses, find_manager_ports
from .managers import list_active_managers
from .steps.nodes import ChangeRole, ResizeIngress
from .steps.swarm_network import AwaitGossip, EndReservation, ReserveAddresses, SpreadNames
from .steps.swarm_secrets import ChangeAutolock

FIRST_WITH_INGRESS = (17, 5)
"""The first engines whose ingress network can be replaced."""
FIRST_WITH_NODE_ADDRESSES = (18, 9)
"""The first engines whose node gets an address on a network only when it has a task there."""
MAX_DIRECT_GOSSIP_HOSTS = 4
"""An engine gossips to three others at once, so in a fleet of this size no news depends on chance."""


@frozen
class SwarmPlanner(Planner):
    """Derives what the phases of a swarm deployment need (addresses, joins, role changes) from the facts of
    running hosts."""

    @cached_property
    def control(self) -> dict[str, Advertise]:
        """Each host's address for swarm management traffic and gossip, which may differ from its VXLAN
        address."""
        return choose_control_addresses(self.facts)

    @cached_property
    def ports(self) -> dict[str, int]:
        """Each host's TCP port for swarm management; for a worker, the port that it would use as a
        manager."""
        return find_manager_ports(self.facts)

    @cached_property
    def members(self) -> dict[str, SwarmMembership]:
        """Each host's current swarm membership."""
        return {name: self.facts.hosts[name].member for name in self.fleet.names}

    @cached_property
    def lost_nodes(self) -> list[Node]:
        """The former nodes of hosts that have left the swarm or were reinstalled."""
        return swarm_nodes.list_former_nodes(self.facts)

    @cached_property
    def existing_manager(self) -> str:
        """A manager of the existing swarm; "" for none."""
        return next(iter(list_active_managers(self.facts)), "")

    @cached_property
    def via(self) -> str:
        """The manager through which the swarm is changed: an existing one, or the host that initializes
        it."""
        return self.existing_manager or self.fleet.managers[0]

    @property
    def non_founding_hosts(self) -> list[str]:
        """All hosts, without the one that initializes a new swarm."""
        return [name for name in self.fleet.names if name != self.via or self.existing_manager]

    @cached_property
    def join_steps(self) -> list[JoinSwarm]:
        """One step for each host that has to join the swarm."""
        return [
            self._make_join_step(name) for name in self.non_founding_hosts if not self.members[name].there
        ]

    @cached_property
    def role_changes(self) -> list[ChangeRole]:
        """One step for each worker that becomes a manager, and for each manager that becomes a worker."""
        members = {name: self.members[name] for name in self.non_founding_hosts}
        return [
            self._make_role_change(name)
            for name, member in members.items()
            if member.there and member.manager != self._will_be_manager(name)
        ]

    @cached_property
    def is_fresh_swarm(self) -> bool:
        """Whether this plan creates both the swarm and the network, on Docker 18.09 or later.

        Only in such an empty swarm does the plan reserve the nodes' addresses and wait for the gossip.
        """
        oldest = min(parse_docker_version(engine.version) for engine in self.facts.engines.values())
        return not self.existing_manager and self.creates_network and oldest >= FIRST_WITH_NODE_ADDRESSES

    @property
    def reserves_node_addresses(self) -> bool:
        """Whether the plan reserves each node's load balancer address on the overlay before any container
        starts.

        The subnet must have room, because each host briefly takes three addresses: for its load balancer,
        for the temporary service that makes the reservation, and for Overweave's idle container.
        """
        hosts = len(self.fleet.names)
        return self.is_fresh_swarm and hosts > 1 and self.fleet.network.subnet.num_addresses > 4 * hosts

    @property
    def may_miss_gossip(self) -> bool:
        """Whether the new swarm is so large that an engine may miss a gossip message."""
        return self.is_fresh_swarm and len(self.fleet.names) > MAX_DIRECT_GOSSIP_HOSTS

    def existing_networks(self) -> dict[str, NetworkFact]:
        """Return the existing networks that have the overlay's name, by host. Host-local networks are left
        out, because `remove_local_networks` removes them earlier."""
        return {name: n for name, n in super().existing_networks().items() if n.scope != "local"}

    def _will_be_manager(self, name: str) -> bool:
        # A skipped manager keeps its place.
        if self.fleet.skip_unreachable and any(n.manager for n in swarm_nodes.list_foreign_nodes(self.facts)):
            return self.members[name].manager
        # If a manager's machine was reinstalled, the swarm has one manager too few.
        hostname = self.facts.hosts[name].identity.hostname
        was_manager = any(node.manager and node.name == hostname for node in self.lost_nodes)
        return name in self.fleet.managers or was_manager

    def _make_join_step(self, name: str) -> JoinSwarm:
        address, port = self.control[name].address, self.ports[name]
        # Managers of an existing swarm may have other addresses than those for containers.
        known_remotes = self.members[self.via].remotes
        new_managers = (
            n for n in (self.via, *self.fleet.managers) if not (known_remotes and self.members[n].there)
        )
        remotes = dict.fromkeys(
            (
                *known_remotes,
                *(join_address_port(self.control[n].address, self.ports[n]) for n in new_managers),
            )
        )
        return JoinSwarm(
            name,
            "containers of all hosts share its networks",
            address,
            self.via,
            tuple(remote for remote in remotes if remote != join_address_port(address, port)),
            self._will_be_manager(name),
            port,
            self.advertise[name].address,
            new=not self.existing_manager,
        )

    def _make_role_change(self, name: str) -> ChangeRole:
        """Build the step that promotes the host to a manager or demotes it to a worker."""
        node = self.members[name].node
        if self._will_be_manager(name):
            return ChangeRole(self.via, "it is one of the wanted managers", node, name, True)
        # A manager can't demote itself. The managers that stay have already been promoted.
        demoted_by = next((manager for manager in self.fleet.managers if manager != name), self.via)
        return ChangeRole(demoted_by, "it is not one of the wanted managers", node, name, False)


def prepare_hosts(planner: SwarmPlanner) -> Stage:
    """Plan to save each host's original state, and to install the images and units that it needs."""
    fleet, facts = planner.fleet, planner.facts
    steps: list[Step] = []
    for name in fleet.names:
        steps += [*remove_left_over_probes(facts.hosts[name]), *record_first_state(facts.hosts[name])]
    for name in fleet.names:
        steps += (image for image in provide_images(fleet, facts.hosts[name]) if image.pulls)
        steps += _plan_uploads_and_boot_unit(planner, name) if planner.existing_manager else ()
        address = planner.advertise[name].address
        steps += address_unit.plan_unit_update(fleet.host(name), facts.hosts[name].address_unit, address)
    return Stage("images and notes", tuple(steps))


def _plan_uploads_and_boot_unit(planner: SwarmPlanner, name: str) -> list[Step]:
    """Return the steps that upload images to a host, and install the unit that restarts containers after a
    reboot.

    Hosts of a new swarm run these steps while they wait for each other.
    """
    host = planner.facts.hosts[name]
    return [
        *(image for image in provide_images(planner.fleet, host) if not image.pulls),
        *boot_unit.plan_swarm_boot_unit_install(host, planner.advertise[name].address),
    ]


def remove_local_networks(planner: SwarmPlanner) -> Stage:
    """Plan the removal of host-local networks, such as bridges, that have the overlay's name.

    Containers would join them instead of the overlay.
    """
    steps = []
    for name in planner.fleet.names:
        network = planner.facts.hosts[name].network(planner.fleet.network.name)
        if network and network.scope == "local":
            steps += planner.remove_if_different(name, network)
    return Stage("hosts' own networks of this name", tuple(steps))


def begin_swarm(planner: SwarmPlanner) -> Stage:
    """Plan to initialize a swarm on the first manager, unless a swarm exists."""
    if planner.existing_manager:
        return Stage("the swarm", ())
    first_manager = planner.via
    address, port = planner.advertise[first_manager].address, planner.fleet.swarm.port
    init = InitSwarm(
        first_manager, "it is the first of its managers", address, port, choose_free_swarm_pool(planner.facts)
    )
    parallel_steps = (
        step for name in planner.non_founding_hosts for step in _plan_uploads_and_boot_unit(planner, name)
    )
    return Stage("the swarm", (init, *_resize_ingress(planner, first_manager), *parallel_steps))


def _resize_ingress(planner: SwarmPlanner, first_manager: str) -> list[Step]:
    """Return the step that sets the ingress network's MTU, if needed: in a tunnel, over IPv6 or on a narrow
    underlay, packets of the engines' default size don't fit. On public IPv6, it gets the overlay's
    IPsec too."""
    engine, over_ipv6 = (
        planner.facts.engines[first_manager],
        is_ipv6(planner.advertise[first_manager].address),
    )
    mtu = compute_mtu_option(planner.facts, choose_new_underlay_mtu(planner.facts))
    encrypted = ENCRYPTED in planner.fleet.network.options and is_on_public_ipv6(planner.facts)
    if (
        not (encrypted or planner.fleet.tunnel or (over_ipv6 and mtu != 1500) or mtu < 1500)
        or parse_docker_version(engine.version) < FIRST_WITH_INGRESS
    ):
        return []
    carrier = "tunnel" if planner.fleet.tunnel else "underlay"
    why = "the header of IPv6 needs room" if over_ipv6 else f"its packets have to fit into the {carrier}"
    return [ResizeIngress(first_manager, "it crosses a public network" if encrypted else why, mtu, encrypted)]


def remove_lost_nodes(planner: SwarmPlanner) -> Stage:
    """Plan the removal of the stale nodes of hosts that have left the swarm or were reinstalled."""
    steps = (step for node in planner.lost_nodes for step in plan_node_removal(node, planner.via))
    return Stage("nodes that are gone", tuple(steps))


def join_managers(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan the joining of additional managers: one by one, or all at once if the swarm is new.

    Joining at once works because the leader admits them in turn (swarmkit, ``raft.Node.Join``). But each
    join changes the quorum, so in a swarm that is in use, one must succeed before the next begins.
    """
    steps = tuple(step for step in planner.join_steps if step.manager)
    if planner.existing_manager:
        yield from (Stage("a manager of the swarm", (step,)) for step in steps)
    else:
        yield Stage("managers of the swarm", (*steps, *_plan_uploads_and_boot_unit(planner, planner.via)))


def join_workers(planner: SwarmPlanner) -> Stage:
    """Plan the joining of the workers, many at once."""
    workers = tuple(step for step in planner.join_steps if not step.manager)
    return Stage("workers of the swarm", workers, in_turns=True)


def promote_managers(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan the promotion of workers to managers, one by one."""
    for step in planner.role_changes:
        if step.manager:
            yield Stage("more managers", (step,))


def change_autolock(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan to switch the swarm's autolock on or off as the inventory says; a new swarm has it off."""
    wanted = planner.fleet.swarm.autolock
    swarm = planner.facts.swarm
    if wanted is not None and wanted != (swarm.cluster.autolock if swarm else False):
        why = "save the key: `overweave swarm-unlock-key FILE`" if wanted else "the inventory says so"
        yield Stage("lock of managers", (ChangeAutolock(planner.via, why, wanted),))


def reserve_addresses(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan to allocate each node's overlay address in a new swarm before containers ask for theirs."""
    if planner.reserves_node_addresses:
        fleet, why = planner.fleet, "a container that comes before its node's address hangs for 20 s"
        step = ReserveAddresses(planner.via, why, fleet.network.name, fleet.images.probe, len(fleet.names))
        yield Stage("addresses of nodes", (step,))


def await_gossip(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan a wait until the engines of a large new swarm see each other in the network gossip."""
    if planner.may_miss_gossip:
        why = "a container does not start while another engine ignores its own"
        yield Stage("gossip", (AwaitGossip("", why, planner.fleet.names),))


def spread_names(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan waiting until each engine of a large new swarm knows Overweave's idle container on every host.

    A container whose gossip announcement was missed is restarted, which announces it again.
    """
    fleet = planner.fleet
    if planner.may_miss_gossip:
        anchors = {name: anchor.make_anchor_name(fleet, name) for name in fleet.names}
        why = "an engine that misses one in the gossip learns of it up to a minute later"
        yield Stage("names", (SpreadNames("", why, fleet.network.name, anchors),))


def end_reservation(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan the removal of the temporary service that reserved the nodes' overlay addresses."""
    if planner.reserves_node_addresses:
        yield Stage(
            "end of the reservation", (EndReservation(planner.via, "the anchors keep the addresses"),)
        )


def demote_managers(planner: SwarmPlanner) -> Iterator[Stage]:
    """Plan the demotion of managers that are no longer wanted, one by one."""
    for step in planner.role_changes:
        if not step.manager:
            yield Stage("fewer managers", (step,))


def plan_node_removal(node: Node, manager: str, why: str = "its host is another node now") -> list[Step]:
    """Return the steps by which ``manager`` removes a node. A lost manager is demoted first, because it
    counts for the majority until then."""
    demoted: list[Step] = [ChangeRole(manager, why, node.id, node.name, False)] if node.manager else []
    return [*demoted, RemoveNode(manager, why, node.id, node.name)]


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


def plan_deployment(facts: FleetFacts) -> Plan:
    """Plan a deployment in a swarm. If engines are down, plan only to start them."""
    return start_engines(facts) or make_plan_of(PHASES, SwarmPlanner(facts))
