"""The swarm in which services are proven: whom to ask, and which hosts can take part. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.backends.swarm.endpoints import find_nat_addresses
from overweave.backends.swarm.managers import require_manager
from overweave.backends.swarm.preflight import swarm_nodes
from overweave.checks.probing.syn_verdicts import NotChecked, is_failed_verdict
from overweave.checks.probing.verdict import Verdict
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.ip import is_ipv6
from overweave.network.underlay.addresses import require_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import ACTIVE, READY


@frozen
class SwarmSite:
    """What a reachability test of services needs to know about the swarm: a manager, the hosts' addresses and
    the usable nodes.

    - ``nodes``: the host of each ready node, by node ID.
    - ``closed``: for each host that accepts no tasks, the reason and the fix.
    - ``routers``: for each host behind NAT, its external address.
    """

    facts: FleetFacts
    manager: str
    addresses: Mapping[str, str]
    nodes: Mapping[str, str]
    closed: Mapping[str, tuple[str, str]]
    routers: Mapping[str, str]

    def address(self, host: str, *, caller: str) -> str:
        """Return the address at which ``caller`` reaches the ports of ``host``: its external NAT address, if
        it has one.

        A host calls itself at its own address, because many routers lack hairpin NAT.
        """
        return self.routers[host] if host in self.routers and host != caller else self.addresses[host]

    def adjust_mesh_verdict(self, verdict: Verdict) -> Verdict:
        """Return the verdict of a call through the routing mesh; over IPv6 a failure proves nothing, and
        counts as not checked."""
        if is_failed_verdict(verdict) and any(map(is_ipv6, self.addresses.values())):
            return NotChecked(detail="the nodes have IPv6 addresses, and the routing mesh forwards only IPv4")
        return verdict

    def list_other_nodes(self, hosts: Collection[str]) -> list[str]:
        """Return the ids of all nodes except these hosts', including nodes outside the fleet."""
        return [node for node in self.facts.nodes if self.nodes.get(node) not in hosts]


def build_swarm_site(facts: FleetFacts) -> SwarmSite:
    """Find the manager to ask, and the hosts that can take part in a reachability test of services.

    Raises `Refused` without a swarm, or without a manager to ask.
    """
    if not facts.fleet.in_swarm:
        raise Refused(
            "services need a swarm, and these hosts are not in one",
            hint="run `overweave backends` to see whether their engines can form one",
        )
    manager, _ = require_manager(facts)
    chosen = require_advertise_addresses(facts)
    nodes, unavailable = {}, {}
    for name in facts.fleet.names:
        node = facts.node(name)
        if node and node.state == READY:
            nodes[node.id] = name
        if node is None or node.state != READY or node.availability != ACTIVE:
            node_state = f"{node.state}, {node.availability}" if node else "unknown"
            _, fix = swarm_nodes.describe_unavailable_nodes(facts, [name]).get(
                name, ("", "see `docker node ls` on a manager")
            )
            unavailable[name] = (f"the swarm runs no replica on {name}: its node is {node_state}", fix)
    host_addresses = {name: advertised.address for name, advertised in chosen.items()}
    return SwarmSite(facts, manager, host_addresses, nodes, unavailable, find_nat_addresses(facts))
