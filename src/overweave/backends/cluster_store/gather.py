"""Gathers the facts of the store and the gossip."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import cast

from overweave.core.errors import ConnectionProblem, NoWayToPorts, StoreError
from overweave.core.parallel import meanwhile
from overweave.core.store_protocols import ClusterStore, EtcdStore
from overweave.overlay.addresses import ENGINE_PORT, addresses
from overweave.overlay.gather import ask_until, gather_facts
from overweave.overlay.interface.lookup import no_store
from overweave.overlay.session import Session
from overweave.remote import certificates
from overweave.remote.certificates import Issuer
from overweave.remote.facts.credentials import CA_FILE, resolve_credentials
from overweave.remote.facts.fleet import FleetFacts, StoreFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.store import etcd as etcd_facts
from overweave.remote.facts.store import external, remembered
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store import service as store_service
from overweave.remote.facts.store.external import External
from overweave.remote.facts.store.remembered import Remembered
from overweave.remote.gossip.exchange import view
from overweave.remote.stores import consul

from . import placement, store_agent
from .connection import consul_client, refuse_without_consul, store_client
from .lost_records import unrecorded_on

UNKNOWN_TOKEN = ("ACL not found", "Permission denied")
"""What Consul says to a token that it does not know."""


def gather(session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
    fleet, last = session.fleet, session.found
    if session.not_asked:
        servers = {address for host in hosts.values() for address in placement.servers_known_to(host)}
        reached = {a for a in servers if any(host.interfaces.holding(a) for host in hosts.values())}
        session.miss_servers(servers - reached)
    candidates = (*fleet.servers, *fleet.agents)
    store_at = next((name for name in candidates if store_agent.our_part_runs(hosts[name])), "")
    facts = FleetFacts(fleet, hosts, store_at=store_at, next_ca=last.next_ca)
    if not fleet.store.external:
        facts = replace(facts, issuer=_issuer(last, hosts))
        if not fleet.store.in_etcd:
            known = (hosts[name].credentials.known for name in fleet.names)
            facts = replace(facts, credentials=resolve_credentials(known, last.credentials))
    # The clients of the store need these facts.
    return _gather_cluster(session, session.remember(facts))


def gather_details(session: Session, facts: FleetFacts) -> FleetFacts:
    facts = replace(facts, closed=_closed(session))
    if session.fleet.store.external:
        facts = replace(facts, external=_external(session, besides=facts.closed))
    if session.fleet.agents and not session.fleet.store.in_engine:
        versions = session.each(session.fleet.agents, lambda name: store_service.version(session.hosts[name]))
        facts = replace(facts, programs=versions.all())
    return replace(facts, remembered=remember(session, facts, unrecorded_on(facts)))


def gather_for_store(session: Session) -> FleetFacts:
    """As `gather_facts`, for tasks that need a store of either kind. Raises `Refused` otherwise."""
    facts = gather_facts(session)
    if not session.fleet.has_store:
        raise no_store(session.fleet)
    return facts


def gather_for_consul(session: Session) -> FleetFacts:
    """As `gather_for_store`, for tasks that need a store in Consul."""
    facts = gather_facts(session)
    refuse_without_consul(session.fleet)
    return facts


def _issuer(before: FleetFacts, hosts: Mapping[str, HostFacts]) -> Issuer:
    """The issuer of the facts ``before``, or a new one, with the certificates that the hosts have now."""
    last, now = before.issuer, certificates.now()
    texts = {name: host.credentials.text(consul.TLS) for name, host in hosts.items()}
    authority = before.next_ca or certificates.resolve_ca(
        (host.credentials.text(CA_FILE) for host in hosts.values()), now, last.authority if last else None
    )
    return Issuer(
        authority,
        {name: certificates.parse_certificate(text) for name, text in texts.items() if text},
        last.now if last else now,
        last.issued if last else {},
    )


def _gather_cluster(session: Session, facts: FleetFacts) -> FleetFacts:
    """Ask the store and the gossip, and repeat that for some seconds until all engines are in both.

    An engine that has just started registers at its next heartbeat, and a busy one may miss an answer.
    Neither is a reason to restart it.
    """
    hosts = facts.hosts
    advertise, _ = addresses(facts)
    gossip = {
        name: host.advertised or (advertise[name].address if name in advertise else "")
        for name, host in hosts.items()
        if host.uses_store
    }
    gossip = {name: address for name, address in gossip.items() if address}
    has_credentials = any(host.credentials.known for host in hosts.values())

    def ask() -> FleetFacts:
        store = meanwhile(lambda: _gather_store(session))
        answers = session.each(gossip, lambda name: view(session.hosts[name], gossip[name]))
        views = {name: answer for name, answer in answers.all().items() if answer is not None}
        return replace(facts, store=store(), views=views)

    def is_complete(answer: FleetFacts) -> bool:
        store = answer.led_store
        if store is None:
            return True
        if has_credentials and not store.admits:
            # A server that has just started does not know all of its tokens yet.
            return False
        return all(n in answer.views and f"{gossip[n]}:{ENGINE_PORT}" in store.nodes for n in gossip)

    return ask_until(ask, is_complete, session.clock) or facts


def _gather_store(session: Session) -> StoreFacts | None:
    if not (session.found.store_at or session.fleet.store.external):
        return None
    store = store_client(session)
    leader = store.leader()
    if not leader:
        return StoreFacts("", frozenset())
    credentials = session.found.credentials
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


def remember(session: Session, facts: FleetFacts, names: Collection[str]) -> dict[str, Remembered]:
    """What these hosts know about their overlays without the store."""
    return session.each(
        names, lambda name: remembered.gather_remembered(session.hosts[name], facts.hosts[name])
    ).all()


def _closed(session: Session) -> dict[str, NoWayToPorts]:
    """Hosts whose ports can't be reached. The store and the gossip answer there."""
    closed = {}

    def connect(name: str) -> None:
        try:
            session.hosts[name].stream("127.0.0.1", session.fleet.store.port).close()
        except NoWayToPorts as e:
            closed[name] = e
        except ConnectionProblem:
            # Nothing listens there yet.
            session.hosts[name].check()

    session.each(session.fleet.names, connect).all()
    return closed


def _external(session: Session, *, besides: Collection[str]) -> dict[str, External]:
    return session.each(
        [name for name in session.fleet.names if name not in besides],
        lambda name: external.gather_external_store(
            session.hosts[name], consul_client(session, name), session.fleet.store
        ),
    ).all()
