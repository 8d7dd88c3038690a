"""`fab destroy-overlay --dead`: remove the overlay from the hosts that are left."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.backends.cluster_store.teardown import store_stays
from overweave.backends.swarm import deploy as swarm
from overweave.backends.swarm import lost_quorum
from overweave.backends.swarm.managers import locked_managers
from overweave.backends.swarm.staying import joined_by_deployment
from overweave.core.errors import Refused, refuse
from overweave.core.model import Host
from overweave.overlay import occupied
from overweave.overlay.answering import answering
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RemoveNode, some

from . import destroy, remove_dead


def make_teardown(session: Session, facts: FleetFacts, dead: Sequence[Host]) -> Plan:
    """As `destroy.make_teardown`. Where the ``dead`` took the swarm's majority with them, the first plan only
    gives it a leader: before that, nobody knows what users have in it."""
    if not dead or locked_managers(facts) or (facts.fleet.in_swarm and swarm.start_engines(facts)):
        return destroy.make_teardown(session, facts)
    if facts.swarm and facts.swarm.leader:
        forget = _forget(session, dead)
        gone = {step.node for step in forget.steps if isinstance(step, RemoveNode)}
        nodes = {id_: node for id_, node in facts.swarm.nodes.items() if id_ not in gone}
        rest = destroy.make_teardown(session, replace(facts, swarm=replace(facts.swarm, nodes=nodes)))
        return Plan(forget.stages + rest.stages)
    refuse(occupied.refusals(facts))
    if not facts.fleet.in_swarm and store_stays(facts):
        return _forget(session, dead) or destroy.make_teardown(session, facts)
    _refuse_unless_gone(session, facts, dead)
    if survivor := next(iter(lost_quorum.survivors(facts)), ""):
        if survivor not in joined_by_deployment(facts):
            raise Refused(
                "the swarm has no leader, and it was there before the overlay",
                hint=f"`fab runbook.recover-lost-swarm --from {survivor} -H {','.join(facts.fleet.names)}` "
                "gives it one; then run the same command again",
            )
        return lost_quorum.make_recovery(session, survivor).plan
    return destroy.make_teardown(session, facts, alone=True)


def _forget(session: Session, dead: Sequence[Host]) -> Plan:
    plans = (remove_dead.make_forget(session, host.name, host)[0] for host in dead)
    return Plan(tuple(stage for plan in plans for stage in plan.stages))


def _refuse_unless_gone(session: Session, facts: FleetFacts, dead: Sequence[Host]) -> None:
    """ssh may know the dead by other addresses than the overlay does, so they are counted, and called."""
    absent = destroy.absent(facts)
    if len(absent) > len(dead):
        raise Refused(
            f"the overlay has {len(absent)} more hosts, at {some(absent)}, and --dead names {len(dead)}",
            hint="name each of them: with -H, or with --dead if it is gone for good",
        )
    if alive := answering(session, facts.fleet.names[0], absent):
        raise Refused(
            f"not all other hosts are dead: an engine answers at {some(alive)}",
            hint="name its host with -H, or power it off first",
        )
