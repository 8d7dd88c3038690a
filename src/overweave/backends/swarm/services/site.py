"""The swarm in which services are proven: whom to ask, and which hosts can take part. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.backends.swarm.endpoints import routers
from overweave.backends.swarm.managers import manager_of
from overweave.backends.swarm.preflight import swarm_nodes
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.ip import is_ipv6
from overweave.overlay.addresses import known_addresses
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.syn_verdicts import NotChecked, is_red
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import ACTIVE, READY


@frozen
class Site:
    """``nodes``: the hosts whose node is ready, by its id. ``closed``: why the swarm starts nothing on a
    host, and the remedy. ``routers``: the address by which the swarm knows a host behind one."""

    facts: FleetFacts
    manager: str
    addresses: Mapping[str, str]
    nodes: Mapping[str, str]
    closed: Mapping[str, tuple[str, str]]
    routers: Mapping[str, str]

    def address(self, host: str, *, caller: str) -> str:
        """Where a host's ports are called. Many routers don't lead a host back to itself."""
        return self.routers[host] if host in self.routers and host != caller else self.addresses[host]

    def through_mesh(self, verdict: Verdict) -> Verdict:
        """The verdict of a call through the routing mesh. Over IPv6 a failure proves nothing."""
        if is_red(verdict) and any(map(is_ipv6, self.addresses.values())):
            return NotChecked(detail="the nodes have IPv6 addresses, and the routing mesh forwards only IPv4")
        return verdict

    def besides(self, hosts: Collection[str]) -> list[str]:
        """The ids of all other nodes, also of those outside the fleet."""
        return [node for node in self.facts.nodes if self.nodes.get(node) not in hosts]


def site_of(facts: FleetFacts) -> Site:
    """Raises `Refused` without a swarm, or without a manager to ask."""
    if not facts.fleet.in_swarm:
        raise Refused(
            "services need a swarm, and these hosts are not in one",
            hint="run `fab backends` to see whether their engines can form one",
        )
    manager, _ = manager_of(facts)
    chosen = known_addresses(facts)
    nodes, closed = {}, {}
    for name in facts.fleet.names:
        node = facts.node(name)
        if node and node.state == READY:
            nodes[node.id] = name
        if node is None or node.state != READY or node.availability != ACTIVE:
            how = f"{node.state}, {node.availability}" if node else "unknown"
            _, fix = swarm_nodes.closed(facts, [name]).get(name, ("", "see `docker node ls` on a manager"))
            closed[name] = (f"the swarm runs no replica on {name}: its node is {how}", fix)
    own = {name: its.address for name, its in chosen.items()}
    return Site(facts, manager, own, nodes, closed, routers(facts))
