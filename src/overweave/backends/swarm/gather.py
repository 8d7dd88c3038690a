"""Gathers the facts of a swarm from one of its managers."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial

from overweave.checks.gather import gather_facts, poll_until_complete
from overweave.core.errors import EngineError, Refused
from overweave.core.protocols import Wait
from overweave.core.waiting import holds_within
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm import contents as swarm_contents
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.nodes import SwarmFacts

REGISTRATION_SECONDS = 30.0
"""How long nodes may need to find a new leader. They pause for up to 8 s before each try, and may try the
former leader again."""


def gather_for_swarm(session: Session) -> FleetFacts:
    """Gather facts as `gather_facts` does, for a task that needs a swarm. Raises `Refused` if the hosts are
    not in one."""
    facts = gather_facts(session)
    if not session.fleet.in_swarm:
        raise Refused(
            "these hosts are not in a swarm, and this task needs one",
            hint=f"their overlay has a store in {session.fleet.store.title}"
            if session.fleet.servers or session.fleet.store.external
            else "`overweave status` shows what they have",
        )
    return facts


def ask_managers(session: Session, names: Iterable[str]) -> SwarmFacts | None:
    """Return the swarm's facts from the first of these managers that answers."""
    for name in names:
        with contextlib.suppress(EngineError):
            engine = session.hosts[name].engine
            with engine.read_ahead("nodes", "cluster", "services", "secrets", "configs", "volumes", "joined"):
                return replace(swarm.gather_nodes(engine), contents=swarm_contents.gather_contents(engine))
    return None


def gather_swarm_facts(session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
    """Return the fleet's facts with the swarm's state from a manager, polling for some seconds until all
    running nodes are ready. After an election, a run that makes changes waits longer."""
    members = {name: host.member for name, host in hosts.items() if host.member.active}
    managers = [name for name, member in members.items() if member.manager]
    # One that knows no leader, such as a removed one, lets each call time out.
    managers.sort(key=lambda name: bool(members[name].error))
    running = {member.node for member in members.values()}
    swarm_facts: SwarmFacts | None = None

    def is_complete(answer: SwarmFacts) -> bool:
        """Return whether the manager reports every running host's node as ready."""
        return all(node.ready for node in answer.nodes.values() if node.id in running)

    def have_nodes_registered() -> bool:
        nonlocal swarm_facts
        ask = partial(ask_managers, session, managers)
        swarm_facts = poll_until_complete(ask, is_complete, session.clock)
        nodes = swarm_facts.nodes.values() if swarm_facts else ()
        if session.lock.shared or not any(n.state == swarm.UNKNOWN and n.id in running for n in nodes):
            return True
        session.progress("", Wait("waiting for the nodes to register with the swarm's new leader"))
        return False

    if managers:
        holds_within(REGISTRATION_SECONDS, have_nodes_registered, session.clock)
    return FleetFacts(session.fleet, hosts, swarm=swarm_facts)
