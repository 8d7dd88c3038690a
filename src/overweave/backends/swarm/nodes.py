"""Which nodes of a swarm are hosts of the fleet, which ones were, and which ones never were. Pure."""

from __future__ import annotations

from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.remote.facts.engine import MANAGED_LABELS
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import ACTIVE, Node


def hosts_by_node(facts: FleetFacts) -> dict[str, str]:
    """The hosts' names by the ids of their nodes. A locked engine does not know its own id."""
    hosts = {node: name for name in facts.hosts if (node := facts.node_id(name))}
    for name, host in facts.hosts.items():
        if host.member.there and not host.member.node:
            hosts |= {
                node.id: name for node in facts.nodes.values() if node.id not in hosts and _is_at(node, host)
            }
    return hosts


def former_nodes(facts: FleetFacts) -> dict[str, list[Node]]:
    """The nodes that hosts were before they left the swarm or were reinstalled, the latest first. The
    managers call a node ready for some seconds after it has left, but its address shows which host it was."""
    now = hosts_by_node(facts)
    by_hostname = grouped((host.identity.hostname, host) for host in facts.hosts.values())
    nodes_now = set(now.values())

    def host_of(node: Node) -> str:
        namesakes = by_hostname.get(node.name, [])
        if at := next((host.name for host in namesakes if _is_at(node, host)), ""):
            return at
        # Several machines may share one name, and a new machine may have another address.
        if node.state != "down" or len(namesakes) != 1:
            return ""
        (host,) = namesakes
        return host.name if host.name not in nodes_now or _has_containers_of(facts, node, host) else ""

    latest_first = sorted(facts.nodes.values(), key=lambda node: -node.version)
    return grouped((name, node) for node in latest_first if node.id not in now and (name := host_of(node)))


def lost_nodes(facts: FleetFacts) -> list[Node]:
    return [node for nodes in former_nodes(facts).values() for node in nodes]


def _has_containers_of(facts: FleetFacts, node: Node, host: HostFacts) -> bool:
    contents = facts.swarm.contents if facts.swarm else None
    here = {c.id for c in host.containers}
    return contents is not None and any(j.node == node.id and j.container in here for j in contents.joined)


def foreign_nodes(facts: FleetFacts) -> list[Node]:
    """Nodes that are not hosts of the fleet, and never were."""
    known = {*hosts_by_node(facts), *(node.id for node in lost_nodes(facts))}
    return [node for node in facts.nodes.values() if node.id not in known]


def _is_at(node: Node, host: HostFacts) -> bool:
    return node.name == host.identity.hostname and host.interfaces.holding(node.address) is not None


def drained(facts: FleetFacts) -> dict[str, str]:
    """Drained and paused nodes that have no part in the overlay, each with its availability. Many swarms keep
    their managers so. Empty if that would leave no pair of hosts."""
    network = facts.fleet.network.name
    closed = {}
    for name in facts.fleet.names:
        node, host = facts.node(name), facts.hosts[name]
        if node and node.availability != ACTIVE and host.running:
            on_it = (c for c in host.containers if network in c.networks)
            if not any(c.running or not MANAGED_LABELS & c.labels.keys() for c in on_it):
                closed[name] = one_line(node.availability, 40)
    return closed if len(facts.fleet.names) - len(closed) > 1 else {}
