"""Gathers the facts of the store and the gossip."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import cast

from overweave.backends.cluster_store.facts.records import extract_ids
from overweave.checks.gather import gather_facts, poll_until_complete
from overweave.core.errors import ConnectionProblem, NoWayToPorts, StoreError
from overweave.core.parallel import start_in_background
from overweave.fleet.interface.advertise import ENGINE_PORT
from overweave.fleet.interface.lookup import no_store
from overweave.fleet.session import Session
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.records import NODES_PREFIX
from overweave.remote.gossip.exchange import fetch_gossip_view

from . import certificates, placement, store_agent
from .certificates import Issuer
from .clients.protocols import ClusterStore, EtcdStore
from .connection import make_consul_client, make_store_client, refuse_without_consul
from .facts import etcd as etcd_facts
from .facts import external, local_overlays
from .facts import service as store_service
from .facts.cluster import ClusterFacts, StoreFacts
from .facts.credentials import CA_FILE, resolve_credentials
from .facts.external import ExternalStoreFacts
from .facts.local_overlays import LocalOverlayState
from .host_facts import StoreHost
from .lost_records import find_unrecorded_attachments
from .stores import consul

UNKNOWN_TOKEN_ERRORS = ("ACL not found", "Permission denied")
"""What Consul says to a token that it does not know."""


def gather_cluster_facts(session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
    """Return the fleet's facts: the hosts' own, plus the credentials, the store's state and the gossip."""
    fleet, previous = session.fleet, session.found.part(ClusterFacts)
    if session.not_asked:
        servers = {address for host in hosts.values() for address in placement.list_configured_servers(host)}
        reached = {a for a in servers if any(host.interfaces.find_by_address(a) for host in hosts.values())}
        session.miss_servers(servers - reached)
    candidates = (*fleet.servers, *fleet.agents)
    store_at = next((name for name in candidates if store_agent.is_managed_agent_running(hosts[name])), "")
    facts = FleetFacts(fleet, hosts).with_part(ClusterFacts, store_at=store_at, next_ca=previous.next_ca)
    if not fleet.store.external:
        facts = facts.with_part(ClusterFacts, issuer=_build_certificate_issuer(previous, hosts))
        if not fleet.store.is_etcd:
            known = (hosts[name].part(StoreHost).credentials.known for name in fleet.names)
            facts = facts.with_part(
                ClusterFacts, credentials=resolve_credentials(known, previous.credentials)
            )
    # The clients of the store need these facts.
    return _gather_store_and_gossip(session, session.remember(facts))


def gather_details(session: Session, facts: FleetFacts) -> FleetFacts:
    """Return ``facts`` extended by what is slow to query:

    - the hosts whose local ports can't be reached
    - the state of an external store
    - the installed Consul versions
    - the hosts' local state of overlays that the store has lost
    """
    facts = facts.with_part(ClusterFacts, closed=_find_unreachable_port_hosts(session))
    if session.fleet.store.external:
        facts = facts.with_part(
            ClusterFacts,
            external=_gather_external_store_views(session, skipped_hosts=facts.part(ClusterFacts).closed),
        )
    if session.fleet.agents and not session.fleet.store.runs_as_container:
        versions = session.each(
            session.fleet.agents, lambda name: store_service.read_consul_version(session.hosts[name])
        )
        facts = facts.with_part(ClusterFacts, programs=versions.all())
    return facts.with_part(
        ClusterFacts, remembered=gather_host_overlay_state(session, facts, find_unrecorded_attachments(facts))
    )


def gather_for_store(session: Session) -> FleetFacts:
    """Gather the facts for a task that needs a store of either kind. Raises `Refused` if the fleet has
    none."""
    facts = gather_facts(session)
    if not session.fleet.has_store:
        raise no_store(session.fleet)
    return facts


def gather_for_consul(session: Session) -> FleetFacts:
    """Gather the facts for a task that needs a store in Consul. Raises `Refused` if the fleet has none."""
    facts = gather_facts(session)
    refuse_without_consul(session.fleet)
    return facts


def _build_certificate_issuer(previous: ClusterFacts, hosts: Mapping[str, HostFacts]) -> Issuer:
    """Build the issuer of the store's TLS certificates from the CA and the hosts' current certificate files.
    What was issued earlier in this session is kept."""
    previous_issuer, now = previous.issuer, certificates.now()
    texts = {name: host.part(StoreHost).credentials.text(consul.TLS) for name, host in hosts.items()}
    authority = previous.next_ca or certificates.resolve_ca(
        (host.part(StoreHost).credentials.text(CA_FILE) for host in hosts.values()),
        now,
        previous_issuer.authority if previous_issuer else None,
    )
    return Issuer(
        authority,
        {name: certificates.parse_certificate(text) for name, text in texts.items() if text},
        previous_issuer.now if previous_issuer else now,
        previous_issuer.issued if previous_issuer else {},
    )


def _gather_store_and_gossip(session: Session, facts: FleetFacts) -> FleetFacts:
    """Return the facts with the store's state and each engine's gossip members, polling for some seconds
    until all engines appear in both.

    An engine that has just started registers at its next heartbeat, and a busy one may miss an answer.
    Neither is a reason to restart it.
    """
    hosts = facts.hosts
    advertise, _ = choose_advertise_addresses(facts)
    gossip = {
        name: host.advertised or (advertise[name].address if name in advertise else "")
        for name, host in hosts.items()
        if host.uses_store
    }
    gossip = {name: address for name, address in gossip.items() if address}
    has_credentials = any(host.part(StoreHost).credentials.known for host in hosts.values())

    def query_store_and_gossip() -> FleetFacts:
        """Fetch the store's state and each engine's gossip members once, in parallel."""
        store = start_in_background(lambda: _gather_store(session))
        answers = session.each(gossip, lambda name: fetch_gossip_view(session.hosts[name], gossip[name]))
        views = {name: answer for name, answer in answers.all().items() if answer is not None}
        return replace(facts, views=views).with_part(ClusterFacts, store=store())

    def is_complete(answer: FleetFacts) -> bool:
        """Return whether to stop asking: the store has no leader, or it accepts the tokens and all engines
        are in the store and the gossip."""
        store = answer.part(ClusterFacts).led_store
        if store is None:
            return True
        if has_credentials and not store.admits:
            # A server that has just started does not know all of its tokens yet.
            return False
        return all(n in answer.views and f"{gossip[n]}:{ENGINE_PORT}" in store.nodes for n in gossip)

    return poll_until_complete(query_store_and_gossip, is_complete, session.clock) or facts


def _gather_store(session: Session) -> StoreFacts | None:
    """Ask the store for its leader, its engines, its network and endpoint ids, and whether it accepts our
    tokens. Return None if no store runs."""
    if not (session.found.part(ClusterFacts).store_at or session.fleet.store.external):
        return None
    store = make_store_client(session)
    leader = store.leader()
    if not leader:
        return StoreFacts("", frozenset())
    credentials = session.found.part(ClusterFacts).credentials
    tokens = (credentials.agent, credentials.engine) if credentials else ()
    known = [start_in_background(partial(cast(ClusterStore, store).admits, token)) for token in tokens]
    try:
        keys = store.keys(store_records.ROOT_PREFIX)
        admits = all(is_known() for is_known in known)
        members = etcd_facts.fetch_members(cast(EtcdStore, store)) if session.fleet.store.is_etcd else ()
    except StoreError as e:
        if any(words in e.message for words in UNKNOWN_TOKEN_ERRORS):
            return StoreFacts(leader, frozenset(), admits=False, refuses=True)
        if re.search(r"\b500\b", e.message):
            # For some time, an agent names a leader that is gone and can't be reached.
            return StoreFacts("", frozenset())
        raise
    return StoreFacts(
        leader,
        frozenset(key.removeprefix(NODES_PREFIX) for key in keys if key.startswith(NODES_PREFIX)),
        extract_ids(keys, store_records.NETWORKS_PREFIX, 1),
        extract_ids(keys, store_records.ENDPOINTS_PREFIX, 2),
        admits=admits,
        members={member.name: member.address.rpartition(":")[0] for member in members},
    )


def gather_host_overlay_state(
    session: Session, facts: FleetFacts, names: Collection[str]
) -> dict[str, LocalOverlayState]:
    """Gather what these hosts know about their overlays without the store."""
    return session.each(
        names, lambda name: local_overlays.gather_local_overlays(session.hosts[name], facts.hosts[name])
    ).all()


def _find_unreachable_port_hosts(session: Session) -> dict[str, NoWayToPorts]:
    """Return the error of each host whose local ports can't be reached over its connection. The store and the
    gossip answer at those ports."""
    closed = {}

    def try_store_port(name: str) -> None:
        """Connect to the store's port on a host, and note the error if the host's connection can't forward
        ports."""
        try:
            session.hosts[name].stream("127.0.0.1", session.fleet.store.port).close()
        except NoWayToPorts as e:
            closed[name] = e
        except ConnectionProblem:
            # Nothing listens there yet.
            session.hosts[name].check()

    session.each(session.fleet.names, try_store_port).all()
    return closed


def _gather_external_store_views(
    session: Session, *, skipped_hosts: Collection[str]
) -> dict[str, ExternalStoreFacts]:
    """Gather how each host, except the skipped hosts, sees the external store."""
    return session.each(
        [name for name in session.fleet.names if name not in skipped_hosts],
        lambda name: external.gather_external_store(
            session.hosts[name], make_consul_client(session, name), session.fleet.store
        ),
    ).all()
