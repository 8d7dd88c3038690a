"""`overweave store-status`: gather the state of the servers, agents, engines and keys of the store."""

from __future__ import annotations

import contextlib
from dataclasses import replace

from overweave.backends.cluster_store.facts.records import parse_records
from overweave.core.errors import StoreError
from overweave.fleet.interface.advertise import ENGINE_PORT
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import records as store_records

from .connection import get_store_host, make_consul_client, make_etcd_client
from .facts import consul as store_facts
from .facts import etcd as etcd_facts
from .facts.cluster import ClusterFacts
from .gather import gather_for_store
from .store_status import ConsulAnswers, EtcdAnswers, StoreState, summarize_consul, summarize_etcd


def gather_store_state(session: Session) -> StoreState:
    """Gather the state of the store, as far as it answers. Changes nothing."""
    facts = gather_for_store(session)
    in_etcd = session.fleet.store.is_etcd
    cluster = facts.part(ClusterFacts)
    if cluster.store is None:
        return summarize_etcd(EtcdAnswers("")) if in_etcd else summarize_consul(ConsulAnswers(""))
    issuer = cluster.issuer
    answers = (EtcdAnswers if in_etcd else ConsulAnswers)(
        store_at=get_store_host(session),
        leader=cluster.store.leader,
        certificates={host: file.expires for host, file in issuer.files.items()} if issuer else {},
        authority=issuer.authority.certificate.not_valid_after_utc if issuer and issuer.files else None,
        now=issuer.now if issuer else None,
        engines={
            name: f"{address}:{ENGINE_PORT}"
            for name, host_facts in facts.hosts.items()
            if host_facts.uses_store and (address := host_facts.advertised)
        },
    )
    if isinstance(answers, EtcdAnswers):
        return _gather_etcd_state(session, facts, answers)
    return _gather_consul_state(session, facts, answers)


def _gather_consul_state(session: Session, facts: FleetFacts, answers: ConsulAnswers) -> StoreState:
    """Add Consul's members, raft peers, sessions and keys to ``answers``, and return the status report."""
    store = make_consul_client(session)
    try:
        members = store_facts.fetch_members(store)
    except StoreError as e:
        return summarize_consul(
            ConsulAnswers(answers.store_at, answers.leader, silent={answers.store_at: e.message})
        )
    alive = (member.address for member in members if member.alive)
    hosts = dict.fromkeys(
        n for a in alive for n, host in facts.hosts.items() if host.interfaces.find_by_address(a)
    )
    outcome = session.each(
        hosts, lambda name: store_facts.fetch_agent_info(make_consul_client(session, name))
    )
    agents = {agent.id: agent for agent in outcome.values.values()}
    silent = {name: e.message for name, e in outcome.errors.items()}
    answers = replace(answers, members=members, agents=agents, silent=silent)
    if not answers.leader:
        return summarize_consul(answers)
    # If the leader is lost between two questions, only these answers are missing.
    with contextlib.suppress(StoreError):
        answers = replace(
            answers,
            peers=store_facts.fetch_raft_peers(store),
            leases=store_facts.fetch_sessions(store),
            records=parse_records(store.tree(store_records.ROOT_PREFIX)),
        )
        return summarize_consul(answers)
    return summarize_consul(replace(answers, leader=store.leader()))


def _gather_etcd_state(session: Session, facts: FleetFacts, answers: EtcdAnswers) -> StoreState:
    """Add etcd's servers and keys to ``answers``, and return the status report."""
    store = make_etcd_client(session)
    try:
        servers = gather_etcd_servers(session, facts)
    except StoreError as e:
        return summarize_etcd(replace(answers, silent=e.message))
    answers = replace(answers, servers=servers)
    if not answers.leader:
        return summarize_etcd(answers)
    with contextlib.suppress(StoreError):
        return summarize_etcd(replace(answers, keys=etcd_facts.dump_keys(store, store_records.ROOT_PREFIX)))
    return summarize_etcd(replace(answers, leader=store.leader()))


def gather_etcd_servers(
    session: Session, facts: FleetFacts
) -> tuple[tuple[etcd_facts.EtcdMember, etcd_facts.ServerState | str], ...]:
    """Return all etcd servers, each with its state or the reason why it does not answer. Raises `StoreError`
    if no server lists them."""
    members = etcd_facts.fetch_members(make_etcd_client(session))

    def query_member(id_: str) -> etcd_facts.ServerState:
        """Ask the etcd server with this member id for its state."""
        address = next(member.client for member in members if member.id == id_)
        if not address:
            raise StoreError("it has never started")
        server_host = facts.host_at(address)
        return etcd_facts.gather_server_state(
            make_etcd_client(session, server_host)
            if server_host
            else make_etcd_client(session, server=address)
        )

    outcome = session.each([member.id for member in members], query_member)
    return tuple((m, outcome.values.get(m.id) or outcome.errors[m.id].message) for m in members)
