"""The result of `fab store-status`: servers, agents, engines and contents of the store, and problems.
Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, field, replace
from datetime import datetime, timedelta

from overweave.backends.cluster_store.backup.format import Network, networks_of
from overweave.core.frozen import frozen
from overweave.core.model import Store
from overweave.remote.certificates import RENEW_DAYS
from overweave.remote.facts.store import etcd
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.consul import Agent, ConsulMember, Lease, Peer, Raft
from overweave.remote.facts.store.etcd_keys import Keys
from overweave.remote.facts.store.records import NODES, Records

LATE_SECONDS = 5.0
"""Without contact to the leader. A follower starts an election after 1 to 10 s."""
NONE = "no store runs on any of these hosts"
LEADERLESS = "the store has no leader: it accepts no writes, and no container can join an overlay"


@frozen
class Answers:
    """What a store answered. ``store_at``: the host that was asked, "" if no store runs. ``engines``: the
    nodes that must be registered, by host. ``certificates``: when each host's certificate expires, None if
    none is valid; ``authority``: when the CA's does; ``now``: the time of the question."""

    store_at: str
    leader: str = ""
    _: KW_ONLY
    engines: Mapping[str, str] = field(default_factory=dict)
    certificates: Mapping[str, datetime | None] = field(default_factory=dict)
    authority: datetime | None = None
    now: datetime | None = None


@frozen
class ConsulAnswers(Answers):
    """``agents``: what agents say about themselves, by id; ``silent``: why others don't answer, by host."""

    peers: Sequence[Peer] = ()
    members: Sequence[ConsulMember] = ()
    agents: Mapping[str, Agent] = field(default_factory=dict)
    silent: Mapping[str, str] = field(default_factory=dict)
    leases: Sequence[Lease] = ()
    records: Records | None = None


@frozen
class EtcdAnswers(Answers):
    """``servers``: all of them, each with its state or the reason why it does not answer; ``silent``: why the
    server on ``store_at`` does not list them. ``keys``: those under `records.ROOT`."""

    servers: Sequence[tuple[etcd.EtcdMember, etcd.ServerState | str]] = ()
    silent: str = ""
    keys: Keys | None = None


@frozen
class EtcdRaft:
    """Raft on a server of etcd, which does not say when it last heard from the leader."""

    state: str
    term: int
    commit_index: int
    last_contact: None = None


@frozen
class ServerStatus:
    """``state`` comes from the gossip, for etcd from the server's own answer. ``raft`` is None if the server
    did not answer."""

    name: str
    address: str
    leader: bool
    voter: bool
    state: str
    version: str
    raft: Raft | EtcdRaft | None


@frozen
class EngineState:
    """``host`` is "" for an engine outside the fleet. ``session`` is "" if it has none, and always in etcd,
    where ``registered`` means that the engine has its key. ``ttl`` is the session's, or the time that the key
    has left."""

    host: str
    node: str
    session: str
    ttl: str
    registered: bool


@frozen
class Certificate:
    """``host`` is "" for the CA; ``ends`` is None if no certificate works."""

    host: str
    ends: datetime | None


@frozen
class StoreState:
    """``problems`` are sentences; ``store`` is the kind as people write it. ``others`` counts sessions that
    do not belong to an engine. ``keys`` and ``bytes`` count those under `records.ROOT`, and ``largest`` is
    the size of the largest value."""

    store: str
    store_at: str
    leader: str
    servers: tuple[ServerStatus, ...]
    clients: tuple[ConsulMember, ...]
    engines: tuple[EngineState, ...]
    others: int
    keys: int
    bytes: int
    largest: int
    networks: tuple[Network, ...]
    certificates: tuple[Certificate, ...]
    problems: tuple[str, ...]

    @property
    def healthy(self) -> bool:
        return not self.problems


def summarize(answers: ConsulAnswers) -> StoreState:
    state = _store_state(
        answers,
        Store().title,
        _server_states(answers),
        _engine_states(answers, {one.engine: (one.id, one.ttl) for one in answers.leases if one.engine}),
        answers.records,
        clients=tuple(m for m in answers.members if not m.server),
        others=sum(not lease.engine for lease in answers.leases),
    )
    return replace(
        state,
        problems=tuple(_problems(state, answers.now, _of_consul(state, answers), "it holds no session for")),
    )


def summarize_etcd(answers: EtcdAnswers) -> StoreState:
    kept = answers.keys.kept if answers.keys else {}
    ttls = {key.removeprefix(NODES): entry.ttl for key, entry in kept.items() if key.startswith(NODES)}
    engines = _engine_states(answers, {n: ("", "" if ttl is None else f"{ttl}s") for n, ttl in ttls.items()})
    records = store_records.parse_records(answers.keys.tree) if answers.keys else None
    servers = tuple(
        _server(member, answer) for member, answer in sorted(answers.servers, key=lambda s: s[0].name)
    )
    state = _store_state(answers, "etcd", servers, engines, records)
    return replace(
        state, problems=tuple(_problems(state, answers.now, _of_etcd(state, answers), "there is no key for"))
    )


def _store_state(
    answers: Answers,
    store: str,
    servers: tuple[ServerStatus, ...],
    engines: tuple[EngineState, ...],
    records: Records | None,
    *,
    clients: tuple[ConsulMember, ...] = (),
    others: int = 0,
) -> StoreState:
    sizes = records.sizes if records else {}
    ends = {**answers.certificates, **({"": answers.authority} if answers.authority else {})}
    return StoreState(
        store=store,
        store_at=answers.store_at,
        leader=answers.leader,
        servers=servers,
        clients=clients,
        engines=engines,
        others=others,
        keys=len(sizes),
        bytes=sum(sizes.values()),
        largest=max(sizes.values(), default=0),
        networks=networks_of(records) if records else (),
        certificates=tuple(Certificate(host, moment) for host, moment in ends.items()),
        problems=(),
    )


def _server(member: etcd.EtcdMember, answer: etcd.ServerState | str) -> ServerStatus:
    if isinstance(answer, str):
        return ServerStatus(member.name, member.address, False, True, "failed", "", None)
    return ServerStatus(
        member.name,
        member.address,
        leader=answer.leader == member.id,
        voter=True,
        state="alive" if answer.healthy else "unhealthy",
        version=answer.version,
        raft=EtcdRaft(answer.state, answer.term, answer.commit_index),
    )


def _server_states(answers: ConsulAnswers) -> tuple[ServerStatus, ...]:
    """The servers in raft's configuration. Without a leader that is unknown, and the gossip lists them."""
    by_id = {m.id: m for m in answers.members}
    rafts = {id_: agent.raft for id_, agent in answers.agents.items()}
    servers = [
        ServerStatus(
            name=member.name if (member := by_id.get(peer.id)) else "",
            address=peer.address,
            leader=peer.leader,
            voter=peer.voter,
            state=member.state if member else "missing",
            version=member.version if member else "",
            raft=rafts.get(peer.id),
        )
        for peer in answers.peers
    ]
    known = {peer.id for peer in answers.peers}
    servers += [
        ServerStatus(m.name, m.address, False, False, m.state, m.version, rafts.get(m.id))
        for m in answers.members
        if m.server and m.id not in known and m.state != "left"
    ]
    return tuple(sorted(servers, key=lambda s: (s.name, s.address)))


def _engine_states(answers: Answers, registered: Mapping[str, tuple[str, str]]) -> tuple[EngineState, ...]:
    """First the fleet's engines, then all others. ``registered`` has the session and the TTL of each node."""
    hosts = {node: host for host, node in answers.engines.items()}
    return tuple(
        EngineState(hosts.get(node, ""), node, *registered.get(node, ("", "")), node in registered)
        for node in dict.fromkeys([*hosts, *sorted(registered)])
    )


def in_state(state: str) -> str:
    """A state of Consul's gossip as the end of a sentence: "is missing", "has failed"."""
    return "has failed" if state == "failed" else f"is {state}"


def _problems(state: StoreState, now: datetime | None, own: Iterable[str], lacks: str) -> Iterator[str]:
    """``own``: those of this kind of store. ``lacks`` says what an engine without a registration lacks."""
    if not state.store_at:
        yield NONE
        return
    if not state.leader:
        yield LEADERLESS
    yield from own
    for certificate in state.certificates:
        name, ends = f"the certificate of {certificate.host or 'the CA'}", certificate.ends
        if ends is None:
            yield f"{name} is not valid"
        elif now and ends <= now + timedelta(days=RENEW_DAYS):
            yield f"{name} {'expired' if ends <= now else 'expires'} on {ends:%Y-%m-%d}"
    for engine in state.engines if state.leader else ():
        if engine.host and not engine.registered:
            yield f"the engine of {engine.host} is not registered: {lacks} {engine.node}"


def _of_consul(state: StoreState, answers: ConsulAnswers) -> Iterator[str]:
    for server in state.servers:
        name = server.name or server.address
        if server.state != "alive":
            yield f"server {name} {in_state(server.state)}"
        elif _late(server.raft):
            after = server.raft.last_contact if server.raft else None
            since = "has never heard" if after is None else f"has not heard for {after:g} s"
            yield f"server {name} {since} from a leader"
        if answers.peers and not server.voter:
            yield f"server {name} does not vote"
    yield from _even(state)
    for member in state.clients:
        if member.state not in ("alive", "left"):
            yield f"the agent on {member.name} {in_state(member.state)}"
    for host, why in sorted(answers.silent.items()):
        yield f"the agent on {host} does not answer: {why}"


def _of_etcd(state: StoreState, answers: EtcdAnswers) -> Iterator[str]:
    if answers.silent:
        yield f"the server on {answers.store_at} does not answer: {answers.silent}"
    for member, answer in answers.servers:
        name = member.name or member.address
        if isinstance(answer, str):
            yield f"server {name} has failed: {answer}"
        elif not answer.healthy:
            yield f"server {name} is unhealthy: it can't reach a quorum, or has raised an alarm"
    yield from _even(state)


def _even(state: StoreState) -> Iterator[str]:
    voters = sum(server.voter for server in state.servers)
    if voters and voters % 2 == 0:
        yield f"{voters} servers vote: they tolerate no more failures than {voters - 1}; use an odd number"


def _late(raft: Raft | EtcdRaft | None) -> bool:
    if not isinstance(raft, Raft) or raft.state == "Leader":
        return False
    return raft.last_contact is None or raft.last_contact > LATE_SECONDS
