"""Takes hosts out of a swarm, and removes the overlay from it."""

from __future__ import annotations

import contextlib
from dataclasses import replace

from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.core.errors import EngineError, Refused, raise_refusals
from overweave.core.model import Host
from overweave.core.protocols import Wait
from overweave.core.waiting import holds_within
from overweave.fleet.interface.removal import Dead, Removal
from overweave.fleet.session import Session
from overweave.network.planning.fence import plan_fence
from overweave.network.planning.planner import start_engines
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.steps import Plan, RemoveNode

from . import leave, lost_quorum, replace_address, teardown, user_contents
from .managers import list_locked_managers
from .nodes import is_removed_node, list_foreign_nodes
from .user_contents import list_hosts_joined_by_deploy

NODE_DOWN_SECONDS = 30.0
"""How long a swarm's managers may take to miss a node: three heartbeats of 5 s, and 1 s (swarmkit)."""


class SwarmRemoval(Removal):
    """Plans the removal of hosts from a swarm, and the teardown of its overlay."""

    readdress_cost = f"It leaves the swarm and joins it again: {replace_address.REJOIN_COST}"

    def plan_leave(
        self, session: Session, live: Live, name: str, address: str, *, disconnect: bool
    ) -> tuple[Plan, str]:
        """Plan a running host's removal from the swarm, and return the plan with ``address`` unchanged.

        ``disconnect`` allows detaching the users' containers from the overlays.
        """
        return leave.plan_host_removal(live, name, disconnect=disconnect), address

    def plan_forget(
        self, session: Session, live: Live, name: str, host: Host | None, address: str
    ) -> tuple[Plan, str]:
        """Plan the removal of a dead host's node, after waiting until the managers mark it down. Also returns
        its address."""
        # Managers know a host by the address that it advertises, which may differ from the one for ssh.
        node_addresses = {node.address for node in live.facts.nodes.values()}
        ssh_address = host.access.address if host and name not in session.fleet.names else ""
        address = normalize_ip(address or (ssh_address if ssh_address in node_addresses else ""))
        if leave.is_node_still_ready(live.facts.swarm, name, address):
            live = _await_node_down(session, live, name, address)
        return leave.plan_dead_host_removal(live, name, address)

    def plan_shut_out(self, facts: FleetFacts, address: str) -> Plan:
        return plan_fence(facts, address)

    def is_forgotten(self, facts: FleetFacts, name: str) -> bool:
        return is_removed_node(facts, name)

    def facts_after(self, facts: FleetFacts, plan: Plan) -> FleetFacts:
        """Return the facts without the nodes that the plan removes."""
        if facts.swarm is None:
            return facts
        gone = {step.node for step in plan.steps if isinstance(step, RemoveNode)}
        nodes = {id_: node for id_, node in facts.swarm.nodes.items() if id_ not in gone}
        return replace(facts, swarm=replace(facts.swarm, nodes=nodes))

    def prepare_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Plan to start the engines that are down."""
        return start_engines(facts)

    def plan_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        """Plan the overlay's teardown. ``alone``, for when no manager survives, skips the check that the
        hosts may leave the swarm."""
        raise_refusals([] if alone else user_contents.check_hosts_can_leave(facts))
        return teardown.plan_teardown(facts)

    def absent(self, facts: FleetFacts) -> dict[str, int]:
        """Return the addresses and ports at which to test whether missing swarm members are dead.

        These are the unready nodes outside the fleet or, if the swarm has no leader, all managers.
        """
        if facts.led_swarm:
            return {node.address: GOSSIP_PORT for node in list_foreign_nodes(facts) if not node.ready}
        return {a: port for host in facts.hosts.values() for a, port in host.member.managers.items()}

    def plan_destroy_without(self, session: Session, facts: FleetFacts, dead: Dead) -> Plan:
        """Plan the teardown of an overlay of which some hosts are dead.

        If the swarm has lost its quorum but a manager survives, the plan only recovers the quorum, and the
        caller must plan again. Without a leader, the users' resources in the swarm can't be listed.
        """
        if list_locked_managers(facts) or start_engines(facts):
            return dead.teardown(facts)
        if facts.led_swarm:
            forget = dead.forget()
            rest = dead.teardown(self.facts_after(facts, forget))
            return Plan(forget.stages + rest.stages)
        dead.refuse_unless_gone(facts)
        survivor = next(iter(lost_quorum.find_surviving_managers(facts)), "")
        if not survivor:
            return dead.teardown(facts, alone=True)
        if survivor not in list_hosts_joined_by_deploy(facts):
            raise Refused(
                "the swarm has no leader, and it was there before the overlay",
                hint=f"`overweave runbook.recover-lost-swarm --from {survivor} -H "
                f"{','.join(facts.fleet.names)}` "
                "gives it one; then run the same command again",
            )
        return lost_quorum.make_recovery(session, survivor).plan


def _await_node_down(session: Session, live: Live, name: str, address: str) -> Live:
    """Wait until the managers mark the host's node as down, and return the updated state.

    Managers call a host ready until it has missed three heartbeats. If it is still ready after that, it
    does answer, and `leave.plan_dead_host_removal` refuses.
    """
    manager = live.facts.manager(session.fleet.names, besides=name)
    if not manager:
        return live
    session.progress("", Wait(f"the swarm's managers still see {name}: waiting until they miss it"))
    latest = live.facts.swarm

    def is_node_down() -> bool:
        nonlocal latest
        with contextlib.suppress(EngineError):
            latest = swarm.gather_nodes(session.hosts[manager].engine)
        return not leave.is_node_still_ready(latest, name, address)

    holds_within(NODE_DOWN_SECONDS, is_node_down, session.clock)
    return replace(live, facts=replace(live.facts, swarm=latest))
