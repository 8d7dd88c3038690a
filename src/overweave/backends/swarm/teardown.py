"""Undo a deployment in a swarm, phase by phase. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.network.planning import fence
from overweave.network.planning.network import remove_anchors, remove_gateway_bridge, remove_left_over_probes
from overweave.network.planning.phases import make_plan_of
from overweave.network.planning.planner import remove_images_and_records
from overweave.network.units import address_unit, boot_unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import LeaveSwarm, Plan, RemoveNetwork, RemoveNode, Stage, Step, make_plan

from .deploy import plan_node_removal
from .ingress import plan_leftover_ingress_removal
from .managers import list_active_managers
from .nodes import list_former_nodes, map_nodes_to_hosts
from .steps.nodes import ChangeRole
from .user_contents import find_staying_hosts, list_hosts_joined_by_deploy, list_preexisting_managers

LEAVE_REASON = "the deployment made it join"
ENGINE_MADE_REASON = "the swarm's engine made it"


def plan_teardown(facts: FleetFacts) -> Plan:
    """Plan the removal of the overlay; hosts leave the swarm if a deployment made them join it. Call
    `check_hosts_can_leave` first."""
    phases = (
        remove_anchors_and_probes,
        remove_lost_nodes,
        remove_network,
        demote_managers,
        let_workers_leave,
        remove_nodes,
        let_last_manager_leave,
        remove_leftover_ingress,
        remove_gateway_bridges,
    )
    return make_plan(*make_plan_of(phases, SwarmTeardown(facts)).stages, remove_images_and_records(facts))


@frozen
class SwarmTeardown:
    """What the phases of a teardown share: which hosts leave, and which manager acts."""

    facts: FleetFacts

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    @cached_property
    def manager(self) -> str:
        """The first manager that answers, "" for none."""
        return next(iter(list_active_managers(self.facts)), "")

    @cached_property
    def manager_that_stays(self) -> str:
        """A manager that was in the swarm before the deployment, and so remains; "" for none."""
        return next(iter(list_preexisting_managers(self.facts)), "")

    @property
    def last(self) -> str:
        """The name of a manager that stays in the swarm, or else of the one that leaves last.

        Keeping it until the end gives the swarm a leader throughout, so an interrupted teardown can
        resume.
        """
        return self.manager_that_stays or self.manager

    @cached_property
    def leaving_hosts(self) -> list[str]:
        """The hosts that a deployment joined to the swarm, except those that users still need in it."""
        stays = find_staying_hosts(self.facts)
        return [name for name in list_hosts_joined_by_deploy(self.facts) if name not in stays]

    @property
    def outside(self) -> list[str]:
        """The hosts that end up outside the swarm."""
        return [n for n, host in self.facts.hosts.items() if n in self.leaving_hosts or not host.member.there]

    @property
    def has_network(self) -> bool:
        """Whether a manager answers and still lists the overlay network."""
        return bool(self.manager and self.facts.hosts[self.manager].network(self.fleet.network.name))


def remove_anchors_and_probes(teardown: SwarmTeardown) -> Stage:
    """Plan to remove Overweave's boot-time units, idle anchor containers and leftover test probes."""
    steps: list[Step] = []
    for name in teardown.fleet.names:
        steps += boot_unit.plan_boot_unit_removal(name, teardown.facts.hosts[name].boot)
        steps += address_unit.plan_unit_removal(name, teardown.facts.hosts[name].address_unit)
        steps += fence.plan_fence_removal(teardown.facts.hosts[name])
    steps += remove_anchors(teardown.facts, "the deployment created it")
    for host in teardown.facts.hosts.values():
        steps += remove_left_over_probes(host)
    return Stage("probes and anchors", tuple(steps))


def remove_lost_nodes(teardown: SwarmTeardown) -> Iterator[Stage]:
    """Plan the removal of stale swarm nodes, which would keep the network in use."""
    for node in list_former_nodes(teardown.facts) if teardown.has_network else ():
        for step in plan_node_removal(node, teardown.manager):
            yield Stage("nodes that are gone", (step,))


def remove_network(teardown: SwarmTeardown) -> Stage:
    """Plan the removal of the overlay network, if it exists."""
    network = RemoveNetwork(teardown.manager, "it was asked for", teardown.fleet.network.name)
    return Stage("network", (network,) if teardown.has_network else ())


def demote_managers(teardown: SwarmTeardown) -> Iterator[Stage]:
    """Plan the demotion of the leaving managers one by one, unreachable managers first."""
    nodes, demoted = teardown.facts.nodes, {*teardown.leaving_hosts} - {teardown.last}
    host_nodes = (
        (name, nodes[id_]) for id_, name in map_nodes_to_hosts(teardown.facts).items() if id_ in nodes
    )
    managers = [(name, node) for name, node in host_nodes if node.role == "manager" and name in demoted]
    for name, node in sorted(managers, key=lambda manager: manager[1].ready):
        yield Stage("fewer managers", (ChangeRole(teardown.last, LEAVE_REASON, node.id, name, False),))


def let_workers_leave(teardown: SwarmTeardown) -> Stage:
    """Plan that all departing hosts except the last manager leave the swarm."""
    return Stage(
        "workers", tuple(LeaveSwarm(n, LEAVE_REASON) for n in teardown.leaving_hosts if n != teardown.last)
    )


def remove_nodes(teardown: SwarmTeardown) -> Stage:
    """Plan to delete the departed hosts from the node list, if the swarm outlives the teardown."""
    manager = teardown.manager_that_stays
    # A manager that is locked does not know its own node.
    nodes = {
        name: node for name in teardown.leaving_hosts if (node := teardown.facts.hosts[name].member.node)
    }
    removals = (RemoveNode(manager, LEAVE_REASON, node, name) for name, node in nodes.items())
    return Stage("nodes", tuple(removals) if manager else ())


def let_last_manager_leave(teardown: SwarmTeardown) -> Stage:
    """Plan that the last manager leaves, which ends the swarm."""
    leaves = teardown.last in teardown.leaving_hosts
    return Stage("the last manager", (LeaveSwarm(teardown.last, LEAVE_REASON),) if leaves else ())


def remove_leftover_ingress(teardown: SwarmTeardown) -> Stage:
    """Plan to restart the engines that would keep an ingress network outside the swarm."""
    return plan_leftover_ingress_removal(teardown.facts, teardown.outside)


def remove_gateway_bridges(teardown: SwarmTeardown) -> Stage:
    """Plan the removal of docker_gwbridge from the hosts that end up outside the swarm."""
    outside = (teardown.facts.hosts[name] for name in teardown.outside)
    steps = (step for host in outside for step in remove_gateway_bridge(host, ENGINE_MADE_REASON))
    return Stage("what the engines made", tuple(steps))
