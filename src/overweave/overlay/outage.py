"""What is down in a fleet, and which of its members are not among the hosts. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.backends.cluster_store import agent as store_agent
from overweave.backends.cluster_store.placement import kind_known_to, servers_known_to
from overweave.backends.swarm.nodes import foreign_nodes, member_of
from overweave.core.printable import one_line
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import LOCKED, READY, Node
from overweave.remote.gossip.islands import unseen

from .tunnel.interface import is_up
from .tunnel.move import unrouted


def is_deployed(facts: FleetFacts) -> bool:
    """Whether any host has, or once had, a part in an overlay."""
    return any(
        host.before is not None or member_of(host).there or kind_known_to(host) or host.tunnel.settings
        for host in facts.hosts.values()
    )


def is_led_elsewhere(facts: FleetFacts) -> bool:
    """Whether no manager or store was asked, because other machines than these hosts have them."""
    if facts.fleet.in_swarm:
        known = {address for host in facts.hosts.values() for address in member_of(host).managers}
        return facts.swarm is None and bool(known) and not known & own_addresses(facts)
    known = {address for host in facts.hosts.values() for address in servers_known_to(host)}
    silent = facts.store is None and not facts.fleet.store.external
    return silent and bool(known) and not known & own_addresses(facts)


def down(facts: FleetFacts) -> Iterator[tuple[str, str]]:
    """The lowest thing that is down on each host; then, under "", what is down for all. Without a deployment
    only an engine can be down."""
    deployed, past, blind = is_deployed(facts), set(unrouted(facts)), unseen(facts.views)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        what = _engine(host, deployed=deployed)
        if deployed and not what and facts.fleet.tunnel:
            what = _tunnel(host, past=name in past)
        if deployed and not what:
            what = _node(facts, name) if facts.fleet.in_swarm else _part_of_store(facts, host)
        if not what and name in blind:
            what = "the gossip lacks some engines"
        if what:
            yield name, what
    if not deployed or is_led_elsewhere(facts):
        return
    if not facts.fleet.in_swarm:
        if not (facts.store and facts.store.leader):
            yield "", "the store has no leader" if facts.store else "the store does not answer"
    elif not (facts.swarm and facts.swarm.leader):
        yield "", "the swarm has no leader" if facts.swarm else "no manager answers with a leader"


def unlisted(facts: FleetFacts) -> list[str]:
    """A sentence for each node of the swarm, or member of our store, that is none of the hosts."""
    if facts.fleet.in_swarm:
        return [describe_unlisted(node) for node in foreign_nodes(facts)]
    if facts.store is None or facts.fleet.store.external:
        return []
    known = {node.rpartition(":")[0] for node in facts.store.nodes} | {*facts.store.members.values()}
    return [
        f"{one_line(address, 60)} is in the store and not in the inventory"
        for address in sorted(known - own_addresses(facts))
    ]


def describe_unlisted(node: Node) -> str:
    state = "" if node.ready else f", {node.manager if node.state == READY else node.state}"
    about = one_line(f"{node.name} ({node.address}, {node.role}{state})", 200)
    return f"{about} is in the swarm and not in the inventory"


def _engine(host: HostFacts, *, deployed: bool) -> str:
    if not isinstance(host.engine, Engine):
        return "Docker is not installed" if deployed else ""
    return "" if host.engine.running else "the engine hangs" if host.engine.hangs else "the engine is down"


def _tunnel(host: HostFacts, *, past: bool) -> str:
    if not is_up(host):
        return "the tunnel is down" if host.tunnel.settings else "the tunnel is missing"
    if past:
        return "the overlay bypasses the tunnel"
    silent = len(host.tunnel.entries) - host.tunnel.answering
    return "peers of the tunnel are silent" if silent else ""


def _node(facts: FleetFacts, name: str) -> str:
    member, node = member_of(facts.hosts[name]), facts.node(name)
    if member.state == LOCKED:
        return "the manager is locked"
    if not member.there or (facts.swarm and node is None):
        return "the engine is not in the swarm"
    if node is None or node.ready:
        return ""
    return one_line(f"the {node.role} is {node.manager if node.state == READY else node.state}", 80)


def _part_of_store(facts: FleetFacts, host: HostFacts) -> str:
    if (part := store_agent.find_our_part(host)) and not part.running:
        return "its part of the store is stopped"
    if facts.store and facts.store.leader:
        registered = {node.rpartition(":")[0] for node in facts.store.nodes}
        if host.advertised not in registered:
            return "the engine is not registered in the store"
    if facts.views and host.name not in facts.views:
        return "the engine is not in the gossip"
    return ""


def own_addresses(facts: FleetFacts) -> set[str]:
    """All addresses that the hosts have or advertise."""
    hosts = facts.hosts.values()
    interfaces = [interface for host in hosts for interface in host.interfaces.all]
    own = {str(a.ip) for interface in interfaces for a in interface.addresses}
    own |= {str(a.ip) for interface in interfaces for a in interface.addresses6}
    return own | {address for host in hosts for address in (host.advertised, member_of(host).address)}
