"""Hosts that are not exactly one node of their swarm, and what the managers still know of them. Pure."""

from __future__ import annotations

from enum import Enum

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.overlay import anchor
from overweave.remote.facts.engine import MANAGED_LABELS, Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import READY, Node, SwarmFacts
from overweave.remote.facts.swarm.rejoin import Seats

from .nodes import former_nodes

INTERRUPTED = "a run that made it leave the swarm and join again was interrupted"


class Kind(Enum):
    CLONE = "a copy of another node"
    UNDER_WAY = "on its way out and in again"
    LEFT = "out of the swarm"
    CUT_OFF = "a node that the managers will never hear again"
    TWICE = "a node, and listed once more"


@frozen
class Stray:
    """``records`` are the nodes that it was, the latest first."""

    host: str
    kind: Kind
    seen: str
    records: tuple[Node, ...] = ()


def strays(facts: FleetFacts) -> list[Stray]:
    """Empty without a leader. Hosts that were never deployed, or are in another swarm, don't count."""
    if not facts.led_swarm:
        return []
    copies, former = clones(facts), former_nodes(facts)
    managers = {node.raft_address or node.address for node in facts.nodes.values() if node.manager}
    found = []
    for name in facts.fleet.names:
        host, records = facts.hosts[name], tuple(former.get(name, ()))
        if not host.running or host.before is None or host.moving:
            continue
        node = facts.node(name)
        if name in copies:
            found.append(Stray(name, Kind.CLONE, describe_clone(copies[name])))
        elif host.rejoining:
            found.append(Stray(name, Kind.UNDER_WAY, INTERRUPTED, records))
        elif not host.member.there:
            found.append(Stray(name, Kind.LEFT, "the engine has left the swarm", records))
        elif why := _cut_off(facts, name, managers):
            found.append(Stray(name, Kind.CUT_OFF, why, (node,) if node else ()))
        elif records and node:
            ids = ", ".join(record.id[:12] for record in records)
            seen = f"the swarm still lists the node that it was: {ids}"
            found.append(Stray(name, Kind.TWICE, seen, records))
    return found


def _cut_off(facts: FleetFacts, name: str, managers: set[str]) -> str:
    member, node = facts.hosts[name].member, facts.node(name)
    knows_them = not managers.isdisjoint(member.managers)
    if node is None:
        return "somebody has removed its node from the swarm" if knows_them and not member.manager else ""
    if node.state != READY and member.managers and not knows_them:
        return f"it looks for the swarm's managers at {', '.join(sorted(member.managers))}, where none is"
    return ""


def clones(facts: FleetFacts) -> dict[str, str]:
    """Hosts that have the identity of another's node, each with that other one. The original is the one that
    has the node's address, and else the one after which its anchor is named."""

    def is_original(name: str) -> tuple[bool, bool]:
        host = facts.hosts[name]
        anchors = (c.name for c in anchor.existing_anchors(facts.fleet, host.engine))
        return bool(host.interfaces.holding(host.member.address)), anchor.name(facts.fleet, name) in anchors

    by_node = grouped((node, name) for name in facts.fleet.names if (node := facts.node_id(name)))
    groups = (sorted(names, key=is_original, reverse=True) for names in by_node.values() if len(names) > 1)
    return {copy: original for original, *copies in groups for copy in copies}


def describe_clone(original: str) -> str:
    return f"it is a clone of {original}: both are one node to the swarm"


def recorded_seats(facts: FleetFacts, swarm: SwarmFacts, engine: Engine, record: Node) -> Seats:
    """The networks and addresses that running containers lost when their engine left the swarm. The managers
    keep them with the node's record for a day. Nobody keeps aliases."""
    networks = {network.id: network.name for host in facts.hosts.values() for network in host.networks}
    users = {
        c.id: c for c in engine.containers if (c.running or c.paused) and not MANAGED_LABELS & c.labels.keys()
    }
    seats: dict[str, dict[str, dict[str, object]]] = {}
    for joined in swarm.contents.joined if swarm.contents else ():
        container, network = users.get(joined.container), networks.get(joined.network)
        if joined.node == record.id and container and network and network not in container.networks:
            address: dict[str, object] = {"IPAMConfig": {"IPv4Address": joined.address}}
            seats.setdefault(container.name, {})[network] = address if joined.address else {}
    return seats
