"""Undo a deployment in a swarm, phase by phase. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay import address_unit, boot_unit
from overweave.overlay.network import remove_anchors, remove_gateway_bridge, remove_left_over_probes
from overweave.overlay.phases import make_plan_of
from overweave.overlay.planner import remove_images_and_records
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    ChangeRole,
    LeaveSwarm,
    Plan,
    RemoveNetwork,
    RemoveNode,
    Stage,
    Step,
    make_plan,
)

from .deploy import remove_node
from .managers import active_managers
from .nodes import hosts_by_node, lost_nodes
from .staying import joined_by_deployment, managers_from_before, staying

WHY = "the deployment made it join"
MADE = "the swarm's engine made it"


def teardown(facts: FleetFacts) -> Plan:
    """Hosts leave a swarm that they were not in before. `staying.refusals` come first."""
    phases = (
        remove_anchors_and_probes,
        remove_lost_nodes,
        remove_network,
        demote_managers,
        let_workers_leave,
        remove_nodes,
        let_last_manager_leave,
        remove_gateway_bridges,
    )
    return make_plan(*make_plan_of(phases, Teardown(facts)).stages, remove_images_and_records(facts))


@frozen
class Teardown:
    facts: FleetFacts

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    @cached_property
    def manager(self) -> str:
        """The first manager that answers, "" for none."""
        return next(iter(active_managers(self.facts)), "")

    @cached_property
    def manager_that_stays(self) -> str:
        return next(iter(managers_from_before(self.facts)), "")

    @property
    def last(self) -> str:
        """The manager that leaves last, or stays. So there is always a leader, and an interrupted teardown
        can go on."""
        return self.manager_that_stays or self.manager

    @cached_property
    def leaving(self) -> list[str]:
        stays = staying(self.facts)
        return [name for name in joined_by_deployment(self.facts) if name not in stays]

    @property
    def has_network(self) -> bool:
        return bool(self.manager and self.facts.hosts[self.manager].network(self.fleet.network.name))


def remove_anchors_and_probes(teardown: Teardown) -> Stage:
    """Remove the boot units, the anchors, and probes that a proof has left."""
    steps: list[Step] = []
    for name in teardown.fleet.names:
        steps += boot_unit.remove(name, teardown.facts.hosts[name].boot)
        steps += address_unit.remove(name, teardown.facts.hosts[name].address_unit)
    steps += remove_anchors(teardown.facts, "the deployment created it")
    for host in teardown.facts.hosts.values():
        steps += remove_left_over_probes(host)
    return Stage("probes and anchors", tuple(steps))


def remove_lost_nodes(teardown: Teardown) -> Iterator[Stage]:
    """Remove the nodes that are gone, because the swarm would keep the network for them."""
    for node in lost_nodes(teardown.facts) if teardown.has_network else ():
        for step in remove_node(node, teardown.manager):
            yield Stage("nodes that are gone", (step,))


def remove_network(teardown: Teardown) -> Stage:
    """Remove the network."""
    network = RemoveNetwork(teardown.manager, "it was asked for", teardown.fleet.network.name)
    return Stage("network", (network,) if teardown.has_network else ())


def demote_managers(teardown: Teardown) -> Iterator[Stage]:
    """Demote the managers that leave, one by one. Those that don't answer the others come first."""
    nodes, demoted = teardown.facts.nodes, {*teardown.leaving} - {teardown.last}
    known = ((name, nodes[id_]) for id_, name in hosts_by_node(teardown.facts).items() if id_ in nodes)
    managers = [(name, node) for name, node in known if node.role == "manager" and name in demoted]
    for name, node in sorted(managers, key=lambda manager: manager[1].ready):
        yield Stage("fewer managers", (ChangeRole(teardown.last, WHY, node.id, name, False),))


def let_workers_leave(teardown: Teardown) -> Stage:
    """Let all hosts leave the swarm but the last manager."""
    return Stage("workers", tuple(LeaveSwarm(n, WHY) for n in teardown.leaving if n != teardown.last))


def remove_nodes(teardown: Teardown) -> Stage:
    """Remove the nodes of hosts that have left a swarm that stays."""
    manager = teardown.manager_that_stays
    # A manager that is locked does not know its own node.
    nodes = {name: node for name in teardown.leaving if (node := teardown.facts.hosts[name].member.node)}
    removals = (RemoveNode(manager, WHY, node, name) for name, node in nodes.items())
    return Stage("nodes", tuple(removals) if manager else ())


def let_last_manager_leave(teardown: Teardown) -> Stage:
    """Let the last manager leave: the swarm ends."""
    leaves = teardown.last in teardown.leaving
    return Stage("the last manager", (LeaveSwarm(teardown.last, WHY),) if leaves else ())


def remove_gateway_bridges(teardown: Teardown) -> Stage:
    """Remove the bridges that the engines made for containers of the swarm's networks."""
    outside = (h for n, h in teardown.facts.hosts.items() if n in teardown.leaving or not h.member.there)
    steps = (step for host in outside for step in remove_gateway_bridge(host, MADE))
    return Stage("what the engines made", tuple(steps))
