"""Makes a node leave its swarm and join again: for another address, or because it has lost its node. Pure.

A record on the host says what it had. So each phase sees what is left to do, wherever an earlier run stopped.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property

from overweave.core.errors import Refused, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.ip import join_address_port
from overweave.core.model import ANCHOR_LABEL
from overweave.fleet.networks import focus_on_network, list_networks
from overweave.network.engines.images import provide_images
from overweave.network.planning import anchor
from overweave.network.planning.phases import make_plan_of
from overweave.network.tunnel.move import plan_tunnel_route_update
from overweave.network.tunnel.phases import plan_tunnel_install
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.units import address_unit, boot_unit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import ACTIVE, SwarmMembership
from overweave.remote.facts.system.before import REJOIN_FILE
from overweave.remote.steps import (
    ConnectContainer,
    FinishBoot,
    JoinSwarm,
    LeaveNetwork,
    LeaveSwarm,
    Plan,
    ReconnectContainer,
    RemoveContainer,
    RemoveFile,
    RunContainer,
    Stage,
    Step,
    WriteFile,
    abbreviate_names,
)

from .deploy import plan_node_removal
from .endpoints import choose_control_addresses, find_manager_ports
from .managers import list_swarm_networks
from .nodes import map_nodes_to_hosts
from .preflight import swarm_nodes
from .rejoin_record import EndpointConfigs, RejoinRecord
from .steps.nodes import ChangeRole, LabelNode
from .steps.swarm_network import ReadmitContainer
from .strays import describe_clone, find_clones

REJOIN_REASON = "a node keeps the address with which it joined"


def plan_rejoin(facts: FleetFacts, name: str, record: RejoinRecord, why: str = REJOIN_REASON) -> Plan:
    """Plan that a host leaves its swarm and joins again, getting back what ``record`` lists.

    Raises `Refused` if the record is about another host, as on a cloned machine.
    """
    if (owner := map_nodes_to_hosts(facts).get(record.node, name)) != name:
        raise Refused(
            f"{REJOIN_FILE} is about the node of {owner}", host=name, hint="remove it, and try again"
        )
    phases = (
        pull_images,
        write_rejoin_record,
        hand_over_management,
        leave_swarm,
        change_tunnel,
        join_swarm,
        run_anchor,
        remove_old_node,
        reconnect_containers,
        finish_rejoin,
    )
    return make_plan_of(phases, RejoiningNode(facts, name, record, why))


def simulate_host_left(facts: FleetFacts, name: str, state: str = "pending") -> FleetFacts:
    """Return a copy of ``facts`` in which the host ``name`` has no swarm node, and has the local swarm
    state ``state``. Planning with that copy chooses its address as for a new host."""
    host = facts.hosts[name]
    assert isinstance(host.engine, Engine)
    departed_host = replace(host, engine=replace(host.engine, member=SwarmMembership(state)))
    return replace(facts, hosts={**facts.hosts, name: departed_host})


def choose_new_address(facts: FleetFacts, name: str) -> str:
    """Return the address with which the host would join now. Raises `Refused` if the choice is ambiguous."""
    advertise, refused = choose_advertise_addresses(simulate_host_left(facts, name))
    raise_refusals(refused)
    return advertise[name].address


def make_rejoin_record(facts: FleetFacts, name: str, attachments: EndpointConfigs) -> RejoinRecord:
    """Build the record of the node's role, labels and container attachments, from which a rejoin restores
    them.

    Raises `Refused` if the host is no node or is a clone, if the swarm would have no leader without it, or
    if its containers could not be reconnected.
    """
    node = facts.node(name)
    if node is None or facts.swarm is None:
        raise Refused(
            "it is not a node of this swarm", host=name, hint="`overweave deploy-overlay` lets it join"
        )
    if original := find_clones(facts).get(name):
        raise Refused(describe_clone(original), host=name, hint=swarm_nodes.CLONE_REPAIR_HINT)
    raise_refusals(swarm_nodes.check_containers_can_start(facts, (name,) if attachments else ()))
    other_managers = [n for n in facts.swarm.nodes.values() if n.manager and n.id != node.id]
    if (
        node.manager
        and other_managers
        and 2 * sum(other.ready for other in other_managers) <= len(other_managers)
    ):
        raise Refused(
            "the other managers have no majority without it",
            host=name,
            hint="bring back those that are down: `overweave doctor` on all hosts says what to do about each",
        )
    stand_in = "" if other_managers else _choose_interim_manager(facts, name)
    return replace(RejoinRecord.from_node(node), stand_in=stand_in, seats=attachments)


def _choose_interim_manager(facts: FleetFacts, name: str) -> str:
    """Return the node id of a worker that can take over from the swarm's only manager. Raises `Refused` if
    the handover is not possible."""
    assert facts.swarm is not None
    host, old_address = facts.hosts[name], facts.hosts[name].member.address
    workers = [node.id for other in facts.fleet.names if other != name and (node := facts.node(other))]
    down = [node.name for node in facts.swarm.nodes.values() if not node.ready]
    if not host.interfaces.find_by_address(old_address):
        why, hint = f"the nodes look for it at {old_address}", "give it that address again beside its new one"
    elif down:
        why, hint = (
            f"{abbreviate_names(down)} would not learn where it is",
            "bring these nodes back, or remove them",
        )
    elif not workers:
        why, hint = "no other node was named that could take over meanwhile", "name all hosts of the swarm"
    else:
        return workers[0]
    raise Refused(f"it is the only manager, and {why}", host=name, hint=f"{hint}; then try again")


@frozen
class RejoiningNode:
    """A host that leaves its swarm and joins again. ``note`` has the role, labels and container attachments
    to restore."""

    facts: FleetFacts
    name: str
    note: RejoinRecord
    why: str

    @property
    def host(self) -> HostFacts:
        return self.facts.hosts[self.name]

    @property
    def has_left(self) -> bool:
        """Whether the host has already given up its old swarm node."""
        return not self.note.node or self.facts.node_id(self.name) != self.note.node

    @cached_property
    def address(self) -> str:
        """The address with which the host joins again, or has joined."""
        if self.has_rejoined:
            return choose_advertise_addresses(self.facts)[0][self.name].address
        return choose_new_address(self.facts, self.name)

    @property
    def has_rejoined(self) -> bool:
        return self.has_left and self.host.member.there

    @property
    def attachments(self) -> EndpointConfigs:
        """The container attachments to restore; none on a drained or paused node, where no container can
        join. A network that the swarm has removed meanwhile stays removed."""
        existing = {network.name for network in list_swarm_networks(self.facts)}
        return {
            container: {network: settings for network, settings in seats.items() if network in existing}
            for container, seats in self.note.seats.items()
            if self.note.availability == ACTIVE
        }

    @cached_property
    def acting_manager(self) -> str:
        """The manager host that changes the swarm while this host rejoins. Raises `Refused` if the command
        was given none."""
        stand_in = map_nodes_to_hosts(self.facts).get(self.note.stand_in)
        besides = "" if self.has_rejoined else self.name
        if manager := stand_in or self.facts.manager(self.facts.fleet.names, besides=besides):
            return manager
        raise Refused("no other manager was named", host=self.name, hint="name all hosts of the swarm")

    @property
    def anchor(self) -> str:
        """The name of the idle anchor container that keeps this host on the overlay."""
        return anchor.make_anchor_name(self.facts.fleet, self.name)

    @property
    def other_networks(self) -> list[str]:
        """The networks of the host's containers that have no anchors."""
        anchored = {network.name for network in list_networks(self.facts)}
        return sorted({n for seats in self.attachments.values() for n in seats} - anchored)


def pull_images(node: RejoiningNode) -> Stage:
    """Plan to fetch the helper containers' image before any change; a host never deployed lacks it."""
    return Stage("images", tuple(provide_images(node.facts.fleet, node.host)))


def write_rejoin_record(node: RejoiningNode) -> Stage:
    """Plan to save the node's role, labels and attachments on its host, so that a rerun can resume."""
    write = WriteFile(node.name, "an interrupted run resumes from it", REJOIN_FILE, node.note.text())
    return Stage("note", () if node.host.rejoining else (write,))


def hand_over_management(node: RejoiningNode) -> Iterator[Stage]:
    """Plan to demote the rejoining manager, after promoting a stand-in if it is the only one.

    A manager that simply left would still count for the quorum.
    """
    if (stand_in := node.facts.nodes.get(node.note.stand_in)) and not stand_in.manager:
        why = "the swarm needs a manager meanwhile"
        yield Stage("stand-in", (ChangeRole(node.name, why, stand_in.id, node.acting_manager, True),))
    if (old := node.facts.nodes.get(node.note.node)) and old.manager:
        yield Stage("fewer managers", (ChangeRole(node.acting_manager, node.why, old.id, node.name, False),))


def leave_swarm(node: RejoiningNode) -> Stage:
    """Plan that the host leaves the swarm; its containers keep running without the swarm's networks."""
    return Stage("leave", () if node.has_left else (LeaveSwarm(node.name, node.why),))


def change_tunnel(node: RejoiningNode) -> tuple[Stage, ...]:
    """Plan to update the WireGuard tunnel, if there is one, for the host's new address."""
    return plan_tunnel_install(node.facts).stages + plan_tunnel_route_update(node.facts).stages


def join_swarm(node: RejoiningNode) -> Stage:
    """Plan that the host joins with its new address, and gets its former role and labels back."""
    name, record, manager = node.name, node.note, node.facts.hosts[node.acting_manager].member
    steps: list[Step] = [
        *boot_unit.plan_swarm_boot_unit_install(node.host, node.address),
        *address_unit.plan_unit_update(node.facts.fleet.host(name), node.host.address_unit, node.address),
    ]
    if not node.has_rejoined:
        ports, control = (
            find_manager_ports(node.facts),
            choose_control_addresses(simulate_host_left(node.facts, name))[name].address,
        )
        remotes = (join_address_port(manager.address, ports[node.acting_manager]),)
        join_options = record.manager, ports[name], node.address, record.availability
        steps.append(JoinSwarm(name, node.why, control, node.acting_manager, remotes, *join_options))
    if record.labels:
        steps.append(LabelNode(name, "services may be placed by them", node.acting_manager, record.labels))
    return Stage("join", tuple(steps))


def run_anchor(node: RejoiningNode) -> Stage:
    """Plan to start the idle anchor containers that keep the rejoined host on the fleet's networks.

    They must start while the old node still holds the addresses of the host's containers. Otherwise they, or
    the load balancers that come with them, may take one of those addresses.
    """
    listed = list_networks(node.facts)
    anchors: list[Step] = [
        RemoveContainer(node.name, "its network was removed", container.name)
        for container in anchor.find_listed_network_anchors(node.host)
        if all(container.labels[ANCHOR_LABEL] != network.name for network in listed)
    ]
    for network in listed if node.note.availability == ACTIVE else ():
        steps = anchor.plan_anchors(
            focus_on_network(node.facts, network),
            already_removed=False,
            network_recreated=not node.has_rejoined,
        )
        anchors += (
            anchor.adapt_to_listed_network(step, network.name, "")
            if isinstance(step, RunContainer) and not network.is_main
            else step
            for step in steps
        )
    why = "the node takes an address there before its containers do"
    temporary_connects = (ConnectContainer(node.name, why, node.anchor, name) for name in node.other_networks)
    return Stage("anchor", (*(step for step in anchors if step.host == node.name), *temporary_connects))


def remove_old_node(node: RejoiningNode) -> Stage:
    """Plan the removal of the host's stale swarm node, which frees its containers' addresses."""
    old = node.facts.nodes.get(node.note.node)
    return Stage(
        "old node", tuple(plan_node_removal(replace(old, manager=""), node.acting_manager)) if old else ()
    )


def reconnect_containers(node: RejoiningNode) -> Stage:
    """Plan to reconnect the users' containers with their former addresses and aliases."""
    reconnect = ReconnectContainer if node.note.node in node.facts.nodes else ReadmitContainer
    steps = (
        reconnect(node.name, "it was there before", container, network, settings)
        for container, attachments in node.attachments.items()
        for network, settings in attachments.items()
    )
    anchor_disconnects = (
        LeaveNetwork(node.name, "the containers are there", node.anchor, n, n) for n in node.other_networks
    )
    boot = [FinishBoot(node.name, "it may have booted without its swarm")] if node.note.node else []
    return Stage("containers", (*steps, *anchor_disconnects, *boot))


def finish_rejoin(node: RejoiningNode) -> Stage:
    """Plan to demote the temporary manager, and to delete the file that lets a rejoin resume."""
    name, stand_in = node.name, node.note.stand_in
    demote = (
        [ChangeRole(name, "it was a worker before", stand_in, node.acting_manager, False)] if stand_in else []
    )
    return Stage("end", (*demote, RemoveFile(name, "the host is back", REJOIN_FILE)))
