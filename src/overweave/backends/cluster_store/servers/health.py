"""The state of the store's servers: which vote, lead and are alive, and how many may fail. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store.consul import Agent, ConsulMember, Peer, Raft


def needed(servers: int) -> int:
    """The quorum: how many of the servers must be alive to agree on anything."""
    return servers // 2 + 1


@frozen
class Server:
    """A server in raft's configuration. ``host`` is "" for a host outside the fleet; ``name`` is its agent's,
    "" if unknown; ``address`` has the port; ``raft`` is None if the server was not asked.

    ``alive``: the gossip says so, and the server answers if its host could be asked.
    """

    host: str
    id: str
    name: str
    address: str
    leader: bool
    voter: bool
    alive: bool
    raft: Raft | None = None

    @property
    def ip(self) -> str:
        return self.address.rpartition(":")[0]

    @property
    def label(self) -> str:
        return self.host or f"{self.name or '?'} ({self.ip})"


@frozen
class StoreCluster:
    """``agents``: what agents say about themselves, by host; ``members``: all agents that the gossip knows.
    ``leader`` is an address, "" while there is none."""

    leader: str = ""
    servers: tuple[Server, ...] = ()
    agents: Mapping[str, Agent] = field(default_factory=dict)
    members: tuple[ConsulMember, ...] = ()

    @property
    def voters(self) -> tuple[Server, ...]:
        return tuple(server for server in self.servers if server.voter)

    @property
    def dead(self) -> tuple[Server, ...]:
        return tuple(server for server in self.servers if not server.alive)

    @property
    def leading(self) -> str:
        """The leader's host, "" if it is outside the fleet."""
        return next((server.host for server in self.servers if server.leader), "")

    @property
    def versions(self) -> tuple[str, ...]:
        """The versions of all agents that are alive."""
        return tuple(sorted({member.version for member in self.members if member.alive and member.version}))

    def of(self, host: str) -> Server | None:
        return next((server for server in self.servers if server.host == host), None)

    def is_alive(self, host: str) -> bool:
        return (server := self.of(host)) is not None and server.alive


def counted(servers: Iterable[Server]) -> str:
    """For messages: how many servers there are, how many are alive, and how many are needed."""
    all_ = tuple(servers)
    alive = sum(server.alive for server in all_)
    return f"{len(all_)} server{'s' * (len(all_) != 1)}, {alive} alive, {needed(len(all_))} needed"


def summarize_servers(
    facts: FleetFacts,
    leader: str,
    peers: Iterable[Peer],
    members: Iterable[ConsulMember],
    agents: Mapping[str, Agent],
) -> StoreCluster:
    all_ = tuple(members)
    by_id = {member.id: member for member in all_ if member.id}

    def server(peer: Peer) -> Server:
        host = facts.host_at(peer.address.rpartition(":")[0])
        agent = agents.get(host)
        member = by_id.get(peer.id)
        answers = agent is not None and agent.id == peer.id and agent.server
        return Server(
            host,
            peer.id,
            member.name if member else "",
            peer.address,
            peer.leader,
            peer.voter,
            member is not None and member.alive and member.server and (answers or not host),
            agent.raft if agent is not None and answers else None,
        )

    return StoreCluster(leader, tuple(server(peer) for peer in peers), dict(agents), all_)
