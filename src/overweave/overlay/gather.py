"""Gather the facts of all hosts, the store or the swarm."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import TypeVar, cast

from overweave.backends import choice as backend
from overweave.backends.cluster_store import agent as store_agent
from overweave.backends.cluster_store import placement
from overweave.backends.cluster_store.host import uses_store
from overweave.core.errors import (
    DeadlineExceeded,
    EngineError,
    EngineSilent,
    Refused,
    StoreError,
)
from overweave.core.model import AUTO, CONSUL, ETCD
from overweave.core.parallel import Outcome, each, meanwhile
from overweave.core.protocols import Clock
from overweave.core.store_protocols import ClusterStore, EtcdStore
from overweave.core.waiting import wait_until
from overweave.remote import certificates
from overweave.remote.apply.gossip import view
from overweave.remote.certificates import Issuer
from overweave.remote.facts.credentials import AUTHORITY, settled
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts, StoreFacts
from overweave.remote.facts.host import HostFacts, gather_host
from overweave.remote.facts.store import etcd as etcd_facts
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.swarm import contents as swarm_contents
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.nodes import ERROR, SwarmFacts
from overweave.remote.stores import consul

from .addresses import ENGINE_PORT, addresses
from .session import Session, no_store, refuse_without_consul
from .status import summarize
from .tunnel.interface import settle_tunnel

UNKNOWN_TOKEN = ("ACL not found", "Permission denied")
"""What Consul says to a token that it does not know."""
LOOKS_AT_HANGING_ENGINES = 4
"""How often a run that needs all hosts asks an engine that hangs. Each time takes half a minute."""
SETTLING_SECONDS = 6.0
"""Three heartbeats of a small fleet."""
NODE_SECONDS = 15.0
"""A promoted worker first calls the address at which it once joined. If no manager is there any more, its
node fails, and runs again 10 s later (measured with 28.5)."""
T = TypeVar("T")


def gather_facts(session: Session) -> FleetFacts:
    """All facts: of the hosts, and of the store or the swarm that they share.

    Also updates the session with what the hosts say about the store or the swarm.
    """
    session.progress("", "looking at all hosts")
    hosts = _gather_hosts(session)
    _settle_session(session, hosts)
    return _gather_swarm(session, hosts) if session.fleet.in_swarm else _gather_cluster(session, hosts)


def gather_for_store(session: Session) -> FleetFacts:
    """As `gather_facts`, for tasks that need a store of either kind. Raises `Refused` otherwise."""
    facts = gather_facts(session)
    if session.fleet.in_swarm:
        raise no_store()
    return facts


def gather_for_consul(session: Session) -> FleetFacts:
    """As `gather_for_store`, for tasks that need a store in Consul."""
    facts = gather_facts(session)
    refuse_without_consul(session.fleet)
    return facts


def gather_for_swarm(session: Session) -> FleetFacts:
    """As `gather_facts`, for tasks that need a swarm. Raises `Refused` otherwise."""
    facts = gather_facts(session)
    if not session.fleet.in_swarm:
        raise Refused(
            "these hosts are not in a swarm, and this task needs one",
            hint=f"their overlay has a store in {session.fleet.store.title}",
        )
    return facts


def await_engines(session: Session, seconds: float) -> bool:
    """Look until all engines run, are registered and see each other. False if that takes too long."""
    try:
        return wait_until(
            lambda: summarize(gather_facts(session)).healthy,
            what="",
            seconds=seconds,
            clock=session.clock,
            interval=2.0,
        )
    except DeadlineExceeded:
        return False


def _gather_hosts(session: Session) -> dict[str, HostFacts]:
    """Raises `EngineSilent` for engines that hang, because nobody knows what a restart of them would stop. A
    run that only looks goes on if all engines hang: they wait for something shared, such as a store that is
    gone."""
    hosts: dict[str, HostFacts] = {}
    hanging = dict.fromkeys(session.fleet.names, "")
    # They go on when they notice that their store has changed, or is back.
    for _ in range(1 if session.not_asked is not None else LOOKS_AT_HANGING_ENGINES):
        hosts |= each(hanging, lambda name: gather_host(session.hosts[name]), cancel=session.cancel).all()
        engines = {name: host.engine for name, host in hosts.items()}
        hanging = {name: e.reason for name, e in engines.items() if isinstance(e, Engine) and e.hangs}
        if not hanging:
            break
    if session.not_asked is None or len(hanging) < len(hosts):
        Outcome({}, {name: EngineSilent(why, host=name) for name, why in hanging.items()}).all()
    _look_again_at_broken_nodes(session, hosts)
    return hosts


def _look_again_at_broken_nodes(session: Session, hosts: dict[str, HostFacts]) -> None:
    """An engine whose node fails, as after a change of the swarm's authority, starts it again by itself."""

    def broken() -> list[str]:
        engines = ((name, host.engine) for name, host in hosts.items())
        return [name for name, e in engines if isinstance(e, Engine) and e.member.state == ERROR]

    def all_work() -> bool:
        hosts.update(each(broken(), lambda n: gather_host(session.hosts[n]), cancel=session.cancel).all())
        return not broken()

    if broken():
        with contextlib.suppress(DeadlineExceeded):
            wait_until(all_work, what="the swarm's nodes", seconds=NODE_SECONDS, clock=session.clock)


def _settle_session(session: Session, hosts: Mapping[str, HostFacts]) -> None:
    """Update the session with the backend, the host that runs the store, and the store's credentials."""
    if session.fleet.backend == AUTO:
        _report_backend(session, hosts)
    if session.not_asked:
        servers = {address for host in hosts.values() for address in placement.servers_known_to(host)}
        reached = {a for a in servers if any(host.interfaces.holding(a) for host in hosts.values())}
        session.not_asked = session.not_asked.with_store(servers - reached)
    session.fleet = fleet = settle_tunnel(backend.settle_backend(session.fleet, hosts), hosts)
    if fleet.in_swarm:
        return
    if not fleet.store.external:
        session.issuer = _issuer(session, hosts)
        if not fleet.store.in_etcd:
            known = (hosts[name].credentials.known for name in fleet.names)
            session.credentials = settled(known, session.credentials)
    carriers = (*fleet.servers, *fleet.agents)
    session.running_on = next((name for name in carriers if store_agent.our_part_runs(hosts[name])), "")


def _report_backend(session: Session, hosts: Mapping[str, HostFacts]) -> None:
    chosen, why = backend.choose_backend(session.fleet, hosts)
    if chosen == ETCD:
        session.progress("", f"the overlay has a store in etcd: {why}")
    elif chosen != CONSUL:
        session.progress("", f"the overlay uses Docker's own {chosen} mode: {why}")


def _issuer(session: Session, hosts: Mapping[str, HostFacts]) -> Issuer:
    """The session's issuer, or a new one, with the certificates that the hosts have now."""
    last, now = session.issuer, certificates.now()
    texts = {name: host.credentials.text(consul.TLS) for name, host in hosts.items()}
    authority = session.taking_over or certificates.settled(
        (host.credentials.text(AUTHORITY) for host in hosts.values()), now, last.authority if last else None
    )
    return Issuer(
        authority,
        {name: certificates.parse_certificate(text) for name, text in texts.items() if text},
        last.now if last else now,
        last.issued if last else {},
    )


def _gather_cluster(session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
    """Ask the store and the gossip, and repeat that for some seconds until all engines are in both.

    An engine that has just started registers at its next heartbeat, and a busy one may miss an answer.
    Neither is a reason to restart it.
    """
    facts = FleetFacts(session.fleet, hosts, credentials=session.credentials, issuer=session.issuer)
    advertise, _ = addresses(facts)
    gossip = {
        name: host.advertised or (advertise[name].address if name in advertise else "")
        for name, host in hosts.items()
        if uses_store(host)
    }
    gossip = {name: address for name, address in gossip.items() if address}
    has_credentials = any(host.credentials.known for host in hosts.values())

    def ask() -> FleetFacts:
        store = meanwhile(lambda: _gather_store(session))
        answers = each(gossip, lambda name: view(session.hosts[name], gossip[name]), cancel=session.cancel)
        views = {name: answer for name, answer in answers.all().items() if answer is not None}
        return replace(facts, store=store(), views=views)

    def is_complete(answer: FleetFacts) -> bool:
        store = answer.store
        if store is None or not store.leader:
            return True
        if has_credentials and not store.admits:
            # A server that has just started does not know all of its tokens yet.
            return False
        return all(n in answer.views and f"{gossip[n]}:{ENGINE_PORT}" in store.nodes for n in gossip)

    return _ask_until(ask, is_complete, session.clock) or facts


def _gather_store(session: Session) -> StoreFacts | None:
    if not (session.running_on or session.fleet.store.external):
        return None
    store = session.keys()
    leader = store.leader()
    if not leader:
        return StoreFacts("", frozenset())
    credentials = session.credentials
    tokens = (credentials.agent, credentials.engine) if credentials else ()
    known = [meanwhile(partial(cast(ClusterStore, store).admits, token)) for token in tokens]
    try:
        keys = store.keys(store_records.ROOT)
        admits = all(is_known() for is_known in known)
        members = etcd_facts.members(cast(EtcdStore, store)) if session.fleet.store.in_etcd else ()
    except StoreError as e:
        if any(words in e.message for words in UNKNOWN_TOKEN):
            return StoreFacts(leader, frozenset(), admits=False, refuses=True)
        if re.search(r"\b500\b", e.message):
            # For some time, an agent names a leader that is gone and can't be reached.
            return StoreFacts("", frozenset())
        raise
    return StoreFacts(
        leader,
        frozenset(key.removeprefix(consul.NODES) for key in keys if key.startswith(consul.NODES)),
        store_records.ids(keys, store_records.NETWORKS, 1),
        store_records.ids(keys, store_records.ENDPOINTS, 2),
        admits=admits,
        members={member.name: member.address.rpartition(":")[0] for member in members},
    )


def _gather_swarm(session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
    """Ask one of the managers, and repeat that for some seconds while running nodes are not ready yet."""
    engines = {n: e for n, host in hosts.items() if isinstance(e := host.engine, Engine) and e.running}
    managers = [n for n, engine in engines.items() if engine.member.active and engine.member.manager]
    running = {engine.member.node for engine in engines.values() if engine.member.active}

    def ask() -> SwarmFacts | None:
        for name in managers:
            with contextlib.suppress(EngineError):
                engine = session.hosts[name].engine
                return replace(swarm.gather_nodes(engine), contents=swarm_contents.gather_contents(engine))
        return None

    def is_complete(answer: SwarmFacts) -> bool:
        return all(node.ready for node in answer.nodes.values() if node.id in running)

    swarm_facts = _ask_until(ask, is_complete, session.clock) if managers else None
    return FleetFacts(session.fleet, hosts, swarm=swarm_facts)


def _ask_until(ask: Callable[[], T | None], is_complete: Callable[[T], bool], clock: Clock) -> T | None:
    """The first complete answer, or the last one within `SETTLING_SECONDS`."""
    last: T | None = None

    def answered() -> bool:
        nonlocal last
        answer = ask()
        last = last if answer is None else answer
        return answer is not None and is_complete(answer)

    with contextlib.suppress(DeadlineExceeded):
        wait_until(answered, what="settling", seconds=SETTLING_SECONDS, clock=clock)
    return last
