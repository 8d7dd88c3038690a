"""Hosts that are not exactly one node of their swarm, and what the managers still know of them. Pure."""

from __future__ import annotations

from enum import Enum

from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.network.planning import anchor
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import READY, Node, SwarmFacts

from .expiry import describe_expiry, find_nodes_to_rejoin
from .nodes import find_former_nodes, is_removed_node, knows_a_manager
from .rejoin_record import EndpointConfigs, list_returning_containers

INTERRUPTED = "a run that made it leave the swarm and join again was interrupted"
REMOVED = "somebody has removed its node from the swarm"


class StrayKind(Enum):
    """The ways in which a host's swarm membership can be broken: cloned, half rejoined, left, cut off,
    expired, or listed twice."""

    CLONE = "a copy of another node"
    UNDER_WAY = "on its way out and in again"
    LEFT = "out of the swarm"
    CUT_OFF = "a node that the managers will never hear again"
    EXPIRED = "a node whose certificate has expired"
    TWICE = "a node, and listed once more"


@frozen
class StrayHost:
    """A host whose swarm membership is broken, for example because it has left, is a clone or is listed
    twice.

    - ``seen``: a description of the symptom.
    - ``records``: the host's stale entries in the swarm's list of nodes, the latest first.
    """

    host: str
    kind: StrayKind
    seen: str
    records: tuple[Node, ...] = ()


def find_stray_hosts(facts: FleetFacts) -> list[StrayHost]:
    """Return the hosts whose swarm membership is broken: cloned, half rejoined, left, cut off, or listed
    twice.

    Empty without a leader. Hosts that were never deployed, or are in another swarm, don't count.
    """
    if not facts.led_swarm:
        return []
    original_by_clone, former = find_clones(facts), find_former_nodes(facts)
    expired, stray_hosts = find_nodes_to_rejoin(facts), []
    for name in facts.fleet.names:
        host, records = facts.hosts[name], tuple(former.get(name, ()))
        if not host.running or host.before is None or host.moving:
            continue
        node = facts.node(name)
        if name in original_by_clone:
            stray_hosts.append(StrayHost(name, StrayKind.CLONE, describe_clone(original_by_clone[name])))
        elif host.rejoining:
            stray_hosts.append(StrayHost(name, StrayKind.UNDER_WAY, INTERRUPTED, records))
        elif not host.member.there:
            stray_hosts.append(StrayHost(name, StrayKind.LEFT, "the engine has left the swarm", records))
        elif node and name in expired:
            stray_hosts.append(StrayHost(name, StrayKind.EXPIRED, describe_expiry(expired[name]), (node,)))
        elif why := _explain_cut_off(facts, name):
            stray_hosts.append(StrayHost(name, StrayKind.CUT_OFF, why, (node,) if node else ()))
        elif records and node:
            ids = ", ".join(record.id[:12] for record in records)
            message = f"the swarm still lists the node that it was: {ids}"
            stray_hosts.append(StrayHost(name, StrayKind.TWICE, message, records))
    return stray_hosts


def _explain_cut_off(facts: FleetFacts, name: str) -> str:
    """Return why the host can never reconnect to the swarm's managers; "" if it can."""
    member, node = facts.hosts[name].member, facts.node(name)
    if node is None:
        return REMOVED if is_removed_node(facts, name) else ""
    if node.state != READY and member.managers and not knows_a_manager(facts, name):
        return f"it looks for the swarm's managers at {', '.join(sorted(member.managers))}, where none is"
    return ""


def find_clones(facts: FleetFacts) -> dict[str, str]:
    """Map each cloned host to its original. Clones are recognized by sharing a swarm node id.

    The original is the host that has the node's address, or else the host after which Overweave's idle
    container, copied with the disk, is named.
    """

    def rank_as_original(name: str) -> tuple[bool, bool]:
        """Return a sort key that is highest for the host most likely to be the original, not a clone."""
        host = facts.hosts[name]
        anchors = (c.name for c in anchor.find_anchors(facts.fleet, host.engine))
        return bool(host.interfaces.find_by_address(host.member.address)), anchor.make_anchor_name(
            facts.fleet, name
        ) in anchors

    by_node = group_by_key((node, name) for name in facts.fleet.names if (node := facts.node_id(name)))
    groups = (
        sorted(names, key=rank_as_original, reverse=True) for names in by_node.values() if len(names) > 1
    )
    return {copy: original for original, *copies in groups for copy in copies}


def describe_clone(original: str) -> str:
    return f"it is a clone of {original}: both are one node to the swarm"


def recover_attachments(
    facts: FleetFacts, swarm: SwarmFacts, engine: Engine, record: Node
) -> EndpointConfigs:
    """Return, by container name, the networks and addresses that running containers lost when ``engine``
    left the swarm.

    The managers keep this data for a day under the host's stale node, ``record``. Network aliases can't be
    recovered.
    """
    networks = {network.id: network.name for host in facts.hosts.values() for network in host.networks}
    users = {c.id: c for c in list_returning_containers(engine)}
    attachments: dict[str, dict[str, dict[str, object]]] = {}
    for joined in swarm.contents.joined if swarm.contents else ():
        container, network = users.get(joined.container), networks.get(joined.network)
        if joined.node == record.id and container and network and network not in container.networks:
            address: dict[str, object] = {"IPAMConfig": {"IPv4Address": joined.address}}
            attachments.setdefault(container.name, {})[network] = address if joined.address else {}
    return attachments
