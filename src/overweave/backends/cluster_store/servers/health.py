"""The state of the store's servers: which vote, lead and are alive, and how many may fail. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field

from overweave.backends.cluster_store.facts.consul import ConsulAgentInfo, ConsulMember, RaftPeer, RaftState
from overweave.core.frozen import frozen
from overweave.remote.facts.fleet import FleetFacts


def compute_quorum_size(server_count: int) -> int:
    """Return how many of the servers must be alive to agree on anything."""
    return server_count // 2 + 1


@frozen
class Server:
    """A server in the Raft configuration of the cluster store.

    - ``host``: the name of its host; "" for a host outside the fleet.
    - ``name``: the name of its store agent; "" if unknown.
    - ``address``: its address, including the port.
    - ``alive``: whether the gossip reports it as alive and, if its host could be asked, the server answers.
    - ``raft``: the Raft state that it reports; None if it was not asked.
    """

    host: str
    id: str
    name: str
    address: str
    leader: bool
    voter: bool
    alive: bool
    raft: RaftState | None = None

    @property
    def ip(self) -> str:
        return self.address.rpartition(":")[0]

    @property
    def label(self) -> str:
        """The server's name in messages: its host, or else its agent's name and address."""
        return self.host or f"{self.name or '?'} ({self.ip})"


@frozen
class StoreCluster:
    """The state of the cluster store's servers and agents.

    - ``leader``: the leader's address; "" while there is no leader.
    - ``agents``: what each agent reports about itself, by host.
    - ``members``: all agents that the store's gossip knows.
    """

    leader: str = ""
    servers: tuple[Server, ...] = ()
    agents: Mapping[str, ConsulAgentInfo] = field(default_factory=dict)
    members: tuple[ConsulMember, ...] = ()

    @property
    def voters(self) -> tuple[Server, ...]:
        return tuple(server for server in self.servers if server.voter)

    @property
    def dead(self) -> tuple[Server, ...]:
        """The servers that are not alive."""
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
        """Return the server on this host, or None if it has none."""
        return next((server for server in self.servers if server.host == host), None)

    def is_alive(self, host: str) -> bool:
        """Return whether this host has a store server that is alive."""
        return (server := self.of(host)) is not None and server.alive


def format_server_counts(servers: Iterable[Server]) -> str:
    """Format how many servers there are, how many are alive, and how many are needed."""
    all_servers = tuple(servers)
    alive = sum(server.alive for server in all_servers)
    return (
        f"{len(all_servers)} server{'s' if len(all_servers) != 1 else ''}, {alive} alive, "
        f"{compute_quorum_size(len(all_servers))} needed"
    )


def summarize_servers(
    facts: FleetFacts,
    leader: str,
    peers: Iterable[RaftPeer],
    members: Iterable[ConsulMember],
    agents: Mapping[str, ConsulAgentInfo],
) -> StoreCluster:
    """Build the cluster's state from Consul's raft peers, gossip members and agents."""
    all_members = tuple(members)
    by_id = {member.id: member for member in all_members if member.id}

    def make_server(peer: RaftPeer) -> Server:
        """Build a Raft peer's status from Consul's gossip and, for a host of the fleet, its agent's own
        answer."""
        host = facts.host_at(peer.address.rpartition(":")[0])
        agent = agents.get(host)
        member = by_id.get(peer.id)
        is_responding = agent is not None and agent.id == peer.id and agent.server
        return Server(
            host,
            peer.id,
            member.name if member else "",
            peer.address,
            peer.leader,
            peer.voter,
            member is not None and member.alive and member.server and (is_responding or not host),
            agent.raft if agent is not None and is_responding else None,
        )

    return StoreCluster(leader, tuple(make_server(peer) for peer in peers), dict(agents), all_members)
