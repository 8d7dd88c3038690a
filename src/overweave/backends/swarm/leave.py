"""Take a host out of a swarm, phase by phase, whether it answers or is gone for good. Pure."""

from __future__ import annotations

from functools import cached_property

from overweave.agent.model.labels import SWARM_TASK_LABEL
from overweave.core.errors import Refused, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.model import ANCHOR_LABEL, Fleet
from overweave.network.base_backend import PROOF_RECORDS
from overweave.network.engines.images import forget_deployment
from overweave.network.planning import fence
from overweave.network.planning.leaving import (
    LEAVE_REASON,
    check_no_attached_containers,
    list_user_attachments,
    make_engine_down_refusal,
    remove_own_containers,
)
from overweave.network.planning.network import remove_gateway_bridge
from overweave.network.planning.phases import make_plan_of
from overweave.network.units import address_unit, boot_unit
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.swarm.nodes import READY, Node, SwarmFacts
from overweave.remote.steps import (
    LeaveNetwork,
    LeaveSwarm,
    Plan,
    RemoveFile,
    RemoveNode,
    Stage,
    abbreviate_names,
)

from . import teardown as swarm_teardown
from .ingress import plan_leftover_ingress_removal
from .managers import ManagerSuccessor, add_manager_marks, choose_successor
from .nodes import list_former_nodes
from .steps.nodes import ChangeRole

NO_LEADER = "the swarm has no leader, so no host can be removed from it"


def plan_host_removal(live: Live, name: str, *, disconnect: bool) -> Plan:
    """Plan the removal of a reachable host; empty if nothing is left to do. If the host was in the swarm
    before Overweave, it stays there. Raises `Refused`."""
    phases = (
        promote_successor,
        disconnect_containers,
        remove_anchor_and_probes,
        demote_manager,
        leave_swarm,
        remove_node,
        remove_leftover_ingress,
        remove_bridge,
        remove_images_and_records,
    )
    host = live.facts.hosts[name]
    if not host.running:
        raise make_engine_down_refusal(live.facts, name)
    leaving = LeavingNode(live, name, host)
    _require_node_can_leave(leaving, disconnect=disconnect)
    return make_plan_of(phases, leaving)


def mark_successor(fleet: Fleet, name: str, removal: Plan) -> Fleet:
    """Return the fleet with the host ``name`` marked as a manager, if the ``removal`` of the machine that it
    replaces demotes a manager. Nothing is marked if the inventory sets the number of managers."""
    if fleet.swarm.managers or not any(isinstance(step, ChangeRole) for step in removal.steps):
        return fleet
    return add_manager_marks(fleet, [name])


def plan_dead_host_removal(live: Live, name: str, address: str) -> tuple[Plan, str]:
    """Plan removing a dead host's node from the swarm, and return the plan with the host's address.

    ``live`` describes the other hosts. The node is found by ``address``, or by ``name`` if that is ""; the
    plan is empty if there is none. Raises `Refused` if the node still answers, the name is ambiguous, or
    no manager can act.
    """
    swarm_facts = live.facts.led_swarm
    if swarm_facts is None:
        raise Refused(NO_LEADER, host=name, hint="`overweave doctor` shows what is wrong with the managers")
    node = _find_node(swarm_facts, name, address)
    if node is None:
        return Plan(), address
    down_namesakes = [n for n in swarm_facts.nodes.values() if n.name == node.name and n.state != READY]
    if not address and name != node.address and len(down_namesakes) > 1:
        raise Refused(
            f"several nodes called {name} don't answer: "
            f"at {abbreviate_names(n.address for n in down_namesakes)}",
            host=name,
            hint="give the address that the host had: --address ADDRESS",
        )
    if node.state == READY:
        raise Refused(
            f"the host is not dead: its node at {node.address} answers the swarm's managers",
            host=name,
            hint=f"run `overweave remove-host {name}` without --dead, or power the host off first",
        )
    manager = live.facts.manager(live.fleet.names, besides=name)
    if not manager:
        raise Refused(NO_LEADER, host=name, hint="also name a host that is a manager")
    # A new machine of the same name takes the old one's place itself.
    successor = ManagerSuccessor() if name in live.fleet.names else choose_successor(live.facts, node, name)
    # The dead one's vote goes first: with it, a promotion that fails could cost the majority.
    phases = (demote_manager, promote_successor, remove_node)
    return make_plan_of(phases, DeadNode(name, node, manager, successor)), node.address


@frozen
class DeadNode:
    """The input for removing a permanently lost host from the swarm.

    - ``manager``: the host that removes the node.
    - ``succession``: the worker, if any, that becomes a manager in its place.
    """

    name: str
    node: Node
    manager: str
    succession: ManagerSuccessor
    why: str = "the host is gone for good"


@frozen
class LeavingNode:
    """A reachable host that is being removed from the fleet."""

    live: Live
    name: str
    host: HostFacts
    why: str = LEAVE_REASON

    @cached_property
    def manager(self) -> str:
        """Another host that can remove this node: a manager, or the worker about to be promoted; "" for
        none."""
        return self.live.facts.manager(self.live.fleet.names, besides=self.name) or self.succession.host

    @cached_property
    def succession(self) -> ManagerSuccessor:
        """The worker that becomes a manager in this host's place, if one is needed."""
        return choose_successor(self.live.facts, self.node, self.name)

    @property
    def stays_in_swarm(self) -> bool:
        """Whether the host stays in the swarm, because it was there before Overweave."""
        before = self.host.before
        return self.host.member.there and before is not None and before.swarm

    @property
    def must_leave_swarm(self) -> bool:
        """Whether the host is in the swarm and has to leave it."""
        return self.host.member.there and not self.stays_in_swarm

    @cached_property
    def node(self) -> Node | None:
        """The swarm node to remove: the host's current node, or its stale one if it has left. None if there
        is none to remove."""
        return None if self.stays_in_swarm else _find_host_node(self.live, self.name)

    @property
    def tasks(self) -> list[str]:
        """The names of the swarm service containers that run on the leaving host."""
        return [c.name for c in self.host.containers if SWARM_TASK_LABEL in c.labels and c.running]

    @cached_property
    def users(self) -> list[Attachment]:
        """The overlay attachments of the users' standalone containers on the leaving host."""
        service_containers = {c.name for c in self.host.containers if SWARM_TASK_LABEL in c.labels}
        attachments = list_user_attachments(self.live, self.name) if self.host.member.there else ()
        return [a for a in attachments if a.container not in service_containers]


def _require_node_can_leave(leaving: LeavingNode, *, disconnect: bool) -> None:
    """Refuse if the host runs service tasks, if its containers use an overlay without ``disconnect``, or if
    no other manager is left."""
    live, name, tasks = leaving.live, leaving.name, leaving.tasks
    if tasks and leaving.must_leave_swarm:
        node = live.facts.node(name)
        hostname = leaving.host.identity.hostname
        node_name = live.facts.swarm.called(node) if live.facts.swarm and node else hostname
        raise Refused(
            f"services have tasks on this host: {abbreviate_names(tasks)}",
            host=name,
            hint=f"to move them, run `docker node update --availability drain {node_name}` on a manager",
        )
    raise_refusals([] if disconnect else check_no_attached_containers(leaving.users, name))
    if leaving.must_leave_swarm and not leaving.manager:
        raise Refused(
            "none of the other hosts given is a manager of the swarm: without this one the overlay is lost",
            host=name,
            hint="set `swarm: managers: 3` for more managers, or run `overweave destroy-overlay` to remove "
            "the "
            "overlay from all hosts",
        )


def disconnect_containers(leaving: LeavingNode) -> Stage:
    """Plan to disconnect the users' containers on the leaving host from the overlays."""
    steps = (
        LeaveNetwork(leaving.name, LEAVE_REASON, a.container, a.network, a.network_name)
        for a in leaving.users
    )
    return Stage("containers off the overlay", tuple(steps))


def remove_anchor_and_probes(leaving: LeavingNode) -> Stage:
    """Plan the removal of Overweave's boot-time units and helper containers from the leaving host."""
    name, host = leaving.name, leaving.host
    units = (
        *boot_unit.plan_boot_unit_removal(name, host.boot),
        *address_unit.plan_unit_removal(name, host.address_unit),
        *fence.plan_fence_removal(host),
    )
    return Stage("anchor, probes and boot unit", (*units, *remove_own_containers(host)))


def promote_successor(host: LeavingNode | DeadNode) -> Stage:
    """Plan the promotion of a worker to replace the manager that is being removed."""
    successor = host.succession
    if not successor.host:
        return Stage("more managers", ())
    # The only manager promotes its successor itself.
    promoter = host.name if host.manager == successor.host else host.manager
    why = f"it takes the place of {host.name}"
    return Stage("more managers", (ChangeRole(promoter, why, successor.node, successor.host, True),))


def demote_manager(host: LeavingNode | DeadNode) -> Stage:
    """Plan to demote a manager before its removal, so that it no longer counts for the quorum."""
    node, manager = host.node, host.manager
    if not (node and node.manager and manager):
        return Stage("fewer managers", ())
    why = "; ".join(filter(None, (LEAVE_REASON, host.succession.cost)))
    return Stage("fewer managers", (ChangeRole(manager, why, node.id, host.name, False),))


def leave_swarm(leaving: LeavingNode) -> Stage:
    """Plan that the host leaves the swarm, unless it was a member before the deployment."""
    return Stage("the swarm", (LeaveSwarm(leaving.name, LEAVE_REASON),) if leaving.must_leave_swarm else ())


def remove_node(host: LeavingNode | DeadNode) -> Stage:
    """Plan to delete the host's node from the swarm's node list."""
    node, manager = host.node, host.manager
    return Stage("its node", (RemoveNode(manager, host.why, node.id, host.name),) if node and manager else ())


def remove_leftover_ingress(leaving: LeavingNode) -> Stage:
    """Plan to restart the engine if it would keep an ingress network outside the swarm."""
    return plan_leftover_ingress_removal(
        leaving.live.facts, () if leaving.stays_in_swarm else (leaving.name,)
    )


def remove_bridge(leaving: LeavingNode) -> Stage:
    """Plan the removal of docker_gwbridge from a host that leaves the swarm."""
    steps = (
        ()
        if leaving.stays_in_swarm
        else remove_gateway_bridge(leaving.host, swarm_teardown.ENGINE_MADE_REASON)
    )
    return Stage("what the engine made", tuple(steps))


def remove_images_and_records(leaving: LeavingNode) -> Stage:
    """Plan to delete the deployment's images, saved test results and note of the host's first state."""
    fleet = leaving.live.fleet
    anchored = (name for c in leaving.host.containers if ANCHOR_LABEL in c.labels for name in c.networks)
    proofs = (
        RemoveFile(leaving.name, LEAVE_REASON, f"{PROOF_RECORDS}/{network}", with_folder=True)
        for network in dict.fromkeys((fleet.network.name, *anchored))
        if "/" not in network
    )
    # The host's record goes last, and takes the empty folder along.
    cleanup_steps = forget_deployment(fleet, leaving.host)
    return Stage("what was brought along", (*proofs, *cleanup_steps) if cleanup_steps else ())


def is_node_still_ready(swarm_facts: SwarmFacts | None, name: str, address: str) -> bool:
    """Whether the managers still see a host that is said to be dead."""
    node = _find_node(swarm_facts, name, address) if swarm_facts else None
    return node is not None and node.state == READY


def _find_host_node(live: Live, name: str) -> Node | None:
    """Return the host's swarm node, or the stale node with its hostname if it has left; None if there is
    neither."""
    hostname = live.facts.hosts[name].identity.hostname
    former = (
        node for node in list_former_nodes(live.facts) if node.name == hostname and node.state == "down"
    )
    return live.facts.node(name) or (None if live.facts.node_id(name) else next(former, None))


def _find_node(swarm_facts: SwarmFacts, name: str, address: str) -> Node | None:
    """Return the swarm node at ``address`` or, if that is "", the node called ``name``; None if there is
    none. Among several matches, a node that is not ready wins."""
    nodes = swarm_facts.nodes.values()
    matching = [n for n in nodes if (n.address == address if address else name in (n.name, n.address))]
    # A rebuilt machine has the address and the name of the dead one.
    return min(matching, key=lambda n: n.state == READY, default=None)
