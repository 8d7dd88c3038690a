"""Gather the facts of all hosts, the store or the swarm."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from typing import TypeVar

from overweave.core.errors import EngineSilent
from overweave.core.parallel import ParallelResults, start_in_background
from overweave.core.protocols import Activity, Clock
from overweave.core.waiting import holds_within
from overweave.fleet.interface.lookup import backend_of, describe_control_plane, with_backend
from overweave.fleet.session import Session
from overweave.network.engines.needs import EngineWaiting, get_lack
from overweave.network.planning.network import has_leftover_probes
from overweave.network.tunnel.default import add_ipsec, has_default_ipsec
from overweave.network.underlay.tunnel_interface import resolve_tunnel
from overweave.network.units.monitor import resolve_monitor
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts, gather_host, select_unaffected_facts
from overweave.remote.facts.swarm.nodes import ERROR
from overweave.remote.steps.election import ELECTION_MESSAGE, ELECTION_SECONDS

FACT_MODULES = ("overweave.remote.clients.engine_sdk",)
"""What gathering imports late. A task that begins with it loads them while the hosts connect."""
MAX_HANGING_ENGINE_TRIES = 4
"""How often a run that needs all hosts asks an engine that hangs. Each time takes half a minute."""
SETTLING_SECONDS = 6.0
"""Three heartbeats of a small fleet."""
NODE_RESTART_SECONDS = 15.0
"""How long to wait for a failed swarm node to run again.

A promoted worker first calls the address at which it once joined. If no manager is there any more, its
node fails, and runs again 10 s later (measured with 28.5).
"""
T = TypeVar("T")


def gather_facts(session: Session, affected: Collection[str] | None = None) -> FleetFacts:
    """Gather the facts of the hosts and of their control plane. The session remembers them.

    After a change, pass its `Done.affected_facts`, and the session's other facts are kept.
    """
    session.progress("", Activity("gathering facts"))
    hosts = session.early_facts.pop()() if session.early_facts else _gather_hosts(session, affected)
    if session.lock.shared and has_leftover_probes(hosts.values()):
        # They may be those of a live reader. What is still there in this run's turn was left by a dead one.
        with session.turn():
            hosts = _gather_hosts(session)
    fleet = resolve_tunnel(with_backend(session.fleet, hosts, session.progress), hosts)
    if fleet.open_firewall is None and any(host.openings for host in hosts.values()):
        fleet = replace(fleet, open_firewall=True)
    session.continue_with(resolve_monitor(fleet, hosts))
    facts = backend_of(session.fleet).gather(session, hosts)
    if has_default_ipsec(facts):
        session.continue_with(add_ipsec(session.fleet))
        facts = facts.with_fleet(add_ipsec(facts.fleet))
    return session.remember(facts)


def begin_gathering(session: Session) -> None:
    """Ask the hosts for their facts in the background. The caller must change nothing before its next
    `gather_facts`, which takes them."""
    session.early_facts[:] = [start_in_background(partial(_gather_hosts, session))]


def gather_after_election(session: Session, affected: Collection[str] | None = None) -> FleetFacts:
    """Gather facts as `gather_facts` does, and again if the control plane is electing a leader. A run that
    only reads does not wait, because it is to report the present state."""

    def has_settled() -> bool:
        facts = gather_facts(session, affected)
        if session.lock.shared or not describe_control_plane(facts).is_electing:
            return True
        session.progress("", ELECTION_MESSAGE)
        return False

    holds_within(ELECTION_SECONDS, has_settled, session.clock, interval=1)
    return session.found


def await_engines(session: Session, seconds: float) -> bool:
    """Wait until all engines run, are registered and see each other. False if that takes too long."""
    from .status import summarize

    return holds_within(seconds, lambda: summarize(gather_facts(session)).healthy, session.clock, interval=2)


def _gather_hosts(session: Session, affected: Collection[str] | None = None) -> dict[str, HostFacts]:
    """Gather each host's facts, retrying hosts whose Docker daemon hangs unless the run is read-only.

    Raises `EngineSilent` if a daemon still hangs, because it is unknown which containers a restart would
    stop. The exception is a read-only run in which all daemons hang: that points to a shared cause, such
    as a lost cluster store.
    """

    def gather_one(name: str) -> HostFacts:
        known = session.found.hosts.get(name)
        kept = select_unaffected_facts(known, affected) if known and affected is not None else {}
        return gather_host(session.hosts[name], kept=kept)

    hosts: dict[str, HostFacts] = {}
    hanging = dict.fromkeys(session.fleet.names, "")
    # They respond again when they notice that their store has changed, or is back.
    for _ in range(1 if session.not_asked is not None else MAX_HANGING_ENGINE_TRIES):
        hosts |= session.each(hanging, gather_one).all()
        engines = {name: host.engine for name, host in hosts.items()}
        hanging = {name: e.reason for name, e in engines.items() if isinstance(e, Engine) and e.hangs}
        if all(get_lack(hosts[name]) for name in hanging):
            break
    if session.not_asked is None or len(hanging) < len(hosts):
        ParallelResults({}, {name: _explain_silence(hosts[name], why) for name, why in hanging.items()}).all()
    _await_failed_nodes(session, hosts)
    return hosts


def _explain_silence(host: HostFacts, reason: str) -> EngineSilent:
    lack = get_lack(host)
    return EngineWaiting(host.name, lack) if lack else EngineSilent(reason, host=host.name)


def _await_failed_nodes(session: Session, hosts: dict[str, HostFacts]) -> None:
    """Wait for swarm nodes in the error state to recover, and update ``hosts``. An engine restarts a failed
    node by itself, as after a change of the swarm's CA."""

    def list_failed_nodes() -> list[str]:
        expired = {name for name, h in hosts.items() if h.node_certificate and h.node_certificate.ended}
        return [name for name, host in hosts.items() if host.member.state == ERROR and name not in expired]

    def have_nodes_recovered() -> bool:
        hosts.update(session.each(list_failed_nodes(), lambda n: gather_host(session.hosts[n])).all())
        return not list_failed_nodes()

    if list_failed_nodes():
        holds_within(NODE_RESTART_SECONDS, have_nodes_recovered, session.clock)


def poll_until_complete(
    ask: Callable[[], T | None], is_complete: Callable[[T], bool], clock: Clock
) -> T | None:
    """Call ``ask`` repeatedly, and return the first complete answer, or the last one within
    `SETTLING_SECONDS`."""
    last: T | None = None

    def poll_once() -> bool:
        """Call ``ask`` once, remember any answer, and return whether it is complete."""
        nonlocal last
        answer = ask()
        last = last if answer is None else answer
        return answer is not None and is_complete(answer)

    holds_within(SETTLING_SECONDS, poll_once, clock)
    return last
