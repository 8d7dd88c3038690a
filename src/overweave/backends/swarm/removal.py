"""Takes hosts out of a swarm, and removes the overlay from it."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import replace

from overweave.core.errors import EngineError, Refused, refuse
from overweave.core.model import Fleet, Host
from overweave.core.waiting import holds_within
from overweave.overlay import occupied
from overweave.overlay.backend_removal import Dead, Removal
from overweave.overlay.gather import gather_facts
from overweave.overlay.planner import start_engines
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.facts.parsing import ip
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.gossip.exchange import PORT as GOSSIP_PORT
from overweave.remote.steps import ChangeRole, Plan, RemoveNode

from . import leave, lost_quorum, replace_address, staying, teardown
from .managers import locked_managers, promoted, with_managers
from .nodes import foreign_nodes
from .staying import joined_by_deployment

MISSED_SECONDS = 30.0
"""How long a swarm's managers may take to miss a node: three heartbeats of 5 s, and 1 s (swarmkit)."""


class SwarmRemoval(Removal):
    readdress_cost = f"It leaves the swarm and joins it again: {replace_address.COST}"

    def plan_leave(
        self, session: Session, live: Live, name: str, address: str, *, disconnect: bool
    ) -> tuple[Plan, str]:
        return leave.leave(live, name, disconnect=disconnect), address

    def plan_forget(
        self, session: Session, live: Live, name: str, host: Host | None, address: str
    ) -> tuple[Plan, str]:
        # Managers know a host by the address that it advertises, which may differ from the one for ssh.
        listed = {node.address for node in live.facts.nodes.values()}
        reached = host.access.address if host and name not in session.fleet.names else ""
        address = ip(address or (reached if reached in listed else ""))
        if leave.answers(live.facts.swarm, name, address):
            live = _await_down(session, live, name, address)
        return leave.remove_dead(live, name, address)

    def roles_after(self, fleet: Fleet, plan: Plan) -> Fleet:
        return with_managers(fleet, promoted(plan))

    def facts_after(self, facts: FleetFacts, plan: Plan) -> FleetFacts:
        if facts.swarm is None:
            return facts
        gone = {step.node for step in plan.steps if isinstance(step, RemoveNode)}
        nodes = {id_: node for id_, node in facts.swarm.nodes.items() if id_ not in gone}
        return replace(facts, swarm=replace(facts.swarm, nodes=nodes))

    def with_successor(self, fleet: Fleet, name: str, plan: Plan) -> Fleet:
        if fleet.swarm.managers or not any(isinstance(step, ChangeRole) for step in plan.steps):
            return fleet
        # The old machine was a manager, and the swarm would have one too few.
        return with_managers(fleet, [name])

    def prepare_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        return start_engines(facts)

    def plan_destroy(self, facts: FleetFacts, *, alone: bool) -> Plan:
        refuse([] if alone else staying.refusals(facts))
        return teardown.teardown(facts)

    def absent(self, facts: FleetFacts) -> dict[str, int]:
        if facts.led_swarm:
            return {node.address: GOSSIP_PORT for node in foreign_nodes(facts) if not node.ready}
        return {a: port for host in facts.hosts.values() for a, port in host.member.managers.items()}

    def plan_destroy_without(self, session: Session, facts: FleetFacts, dead: Dead) -> Plan:
        """Where the dead took the majority with them, the first plan only gives the swarm a leader: before
        that, nobody knows what users have in it."""
        if locked_managers(facts) or start_engines(facts):
            return dead.teardown(facts)
        if facts.led_swarm:
            forget = dead.forget()
            rest = dead.teardown(self.facts_after(facts, forget))
            return Plan(forget.stages + rest.stages)
        refuse(occupied.refusals(facts))
        dead.refuse_unless_gone(facts)
        survivor = next(iter(lost_quorum.survivors(facts)), "")
        if not survivor:
            return dead.teardown(facts, alone=True)
        if survivor not in joined_by_deployment(facts):
            raise Refused(
                "the swarm has no leader, and it was there before the overlay",
                hint=f"`fab runbook.recover-lost-swarm --from {survivor} -H {','.join(facts.fleet.names)}` "
                "gives it one; then run the same command again",
            )
        return lost_quorum.make_recovery(session, survivor).plan

    def readdress(self, session: Session, name: str, before: Callable[[Plan], None]) -> tuple[Plan, Matrix]:
        plan = replace_address.make_plan(session, gather_facts(session), name)
        before(plan)
        return plan, replace_address.carry_out(session, plan, name)


def _await_down(session: Session, live: Live, name: str, address: str) -> Live:
    """Managers call a host ready until it has missed three heartbeats. If it is still ready after that, it
    does answer, and `leave.remove_dead` refuses."""
    manager = live.facts.manager(session.fleet.names, besides=name)
    if not manager:
        return live
    session.progress("", f"the swarm's managers still see {name}: waiting until they miss it")
    latest = live.facts.swarm

    def missed() -> bool:
        nonlocal latest
        with contextlib.suppress(EngineError):
            latest = swarm.gather_nodes(session.hosts[manager].engine)
        return not leave.answers(latest, name, address)

    holds_within(MISSED_SECONDS, missed, session.clock)
    return replace(live, facts=replace(live.facts, swarm=latest))
