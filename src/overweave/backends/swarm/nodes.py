"""Which nodes of a swarm are hosts of the fleet, which ones were, and which ones never were. Pure."""

from __future__ import annotations

from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.remote.facts.docker.engine import MANAGED_LABELS
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import ACTIVE, Node


def map_nodes_to_hosts(facts: FleetFacts) -> dict[str, str]:
    """Map swarm node ids to host names. A locked engine does not know its id, so it is matched by hostname
    and address."""
    hosts = {node: name for name in facts.hosts if (node := facts.node_id(name))}
    for name, host in facts.hosts.items():
        if host.member.there and not host.member.node:
            hosts |= {
                node.id: name
                for node in facts.nodes.values()
                if node.id not in hosts and _has_host_name_and_address(node, host)
            }
    return hosts


def is_removed_node(facts: FleetFacts, name: str) -> bool:
    """Return whether the swarm has removed a host's node, while its engine still takes itself for one.

    A manager counts only if its certificate is from this swarm and it has no leader of its own. Otherwise it
    may hold the last copy of another swarm.
    """
    host = facts.hosts[name]
    if not facts.led_swarm or not host.member.there or host.member.cluster or facts.node(name):
        return False
    clusters = {other.member.cluster for other in facts.hosts.values() if other.member.node in facts.nodes}
    if host.node_certificate and host.node_certificate.cluster:
        return host.node_certificate.cluster in clusters
    return not host.member.manager and knows_a_manager(facts, name)


def knows_a_manager(facts: FleetFacts, name: str) -> bool:
    """Return whether a host's engine has the address of one of the swarm's present managers."""
    known = facts.hosts[name].member.managers
    return any((node.raft_address or node.address) in known for node in facts.nodes.values() if node.manager)


def find_former_nodes(facts: FleetFacts) -> dict[str, list[Node]]:
    """Return, by host, the stale swarm nodes from before the host left the swarm or was reinstalled, the
    latest first.

    A node stays "ready" for some seconds after it has left, so it is recognized by its address.
    """
    current_hosts = map_nodes_to_hosts(facts)
    by_hostname = group_by_key((host.identity.hostname, host) for host in facts.hosts.values())
    hosts_with_node = set(current_hosts.values())

    def find_former_host(node: Node) -> str:
        """Return the name of the host to which this stale node belonged; "" if that is unknown."""
        namesakes = by_hostname.get(node.name, [])
        if address_holder := next(
            (host.name for host in namesakes if _has_host_name_and_address(node, host)), ""
        ):
            return address_holder
        # Several machines may share one name, and a new machine may have another address.
        if node.state != "down" or len(namesakes) != 1:
            return ""
        (host,) = namesakes
        return host.name if host.name not in hosts_with_node or _has_containers_of(facts, node, host) else ""

    latest_first = sorted(facts.nodes.values(), key=lambda node: -node.version)
    return group_by_key(
        (name, node)
        for node in latest_first
        if node.id not in current_hosts and (name := find_former_host(node))
    )


def list_former_nodes(facts: FleetFacts) -> list[Node]:
    """Return the former nodes of all hosts that have left the swarm or were reinstalled."""
    return [node for nodes in find_former_nodes(facts).values() for node in nodes]


def _has_containers_of(facts: FleetFacts, node: Node, host: HostFacts) -> bool:
    """Return whether the host has a container that the managers list under ``node``."""
    contents = facts.swarm.contents if facts.swarm else None
    container_ids = {c.id for c in host.containers}
    return contents is not None and any(
        j.node == node.id and j.container in container_ids for j in contents.joined
    )


def list_foreign_nodes(facts: FleetFacts) -> list[Node]:
    """Nodes that are not hosts of the fleet, and never were."""
    known = {*map_nodes_to_hosts(facts), *(node.id for node in list_former_nodes(facts))}
    return [node for node in facts.nodes.values() if node.id not in known]


def _has_host_name_and_address(node: Node, host: HostFacts) -> bool:
    return node.name == host.identity.hostname and host.interfaces.find_by_address(node.address) is not None


def find_drained_hosts(facts: FleetFacts) -> dict[str, str]:
    """Return the hosts that a deployment can skip, each with its node's availability, "drain" or "pause".
    Many swarms keep their managers drained.

    Hosts with containers that use the overlay don't count. The result is empty if skipping would leave
    fewer than two hosts.
    """
    network = facts.fleet.network.name
    availabilities = {}
    for name in facts.fleet.names:
        node, host = facts.node(name), facts.hosts[name]
        if node and node.availability != ACTIVE and host.running:
            attached = (c for c in host.containers if network in c.networks)
            if not any(c.running or not MANAGED_LABELS & c.labels.keys() for c in attached):
                availabilities[name] = to_safe_line(node.availability, 40)
    return availabilities if len(facts.fleet.names) - len(availabilities) > 1 else {}
