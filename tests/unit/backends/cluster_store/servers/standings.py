"""Test data: four hosts, three of which run a Consul server, and the health of these servers."""

from __future__ import annotations

from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.cluster_store.facts.consul import ConsulAgentInfo, ConsulMember, RaftPeer, RaftState
from overweave.backends.cluster_store.servers.health import summarize_servers

SERVERS = ("host1", "host2", "host3")


def make_site(hosts=4, **store):
    wanted = inventory_of(hosts)
    return make_deployed_site(wanted | {"store": wanted["store"] | {"servers": 3} | store})


def get_host_address(host):
    return f"10.0.0.1{host.removeprefix('host')}"


def make_health(its: Site, servers=SERVERS, *, leader="host1", dead=(), silent=(), nonvoters=(), behind=()):
    """Return a summary of the servers' health.

    Gossip has lost the ``dead`` hosts, the agents of ``silent`` ones don't answer, and ``behind`` ones have a
    lower raft index.
    """
    names = list(its.boxes)
    members = [
        ConsulMember(
            h, get_host_address(h), "failed" if h in dead else "alive", h in servers, f"id-{h}", "1.8.7"
        )
        for h in dict.fromkeys([*names, *servers])
    ]
    peers = [
        RaftPeer(f"id-{h}", f"{get_host_address(h)}:8300", h == leader, h not in nonvoters) for h in servers
    ]

    def raft(host):
        index = 100 if host in behind else 120
        return RaftState("Leader" if host == leader else "Follower", 2, index, index, index, 0.0)

    agents = {
        h: ConsulAgentInfo(h, f"id-{h}", "1.8.7", h in servers, raft(h) if h in servers else None)
        for h in names
        if h not in (*dead, *silent)
    }
    return summarize_servers(
        its.facts(), f"{get_host_address(leader)}:8300" if leader else "", peers, members, agents
    )
