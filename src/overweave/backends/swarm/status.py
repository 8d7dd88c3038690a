"""The state of a swarm. Pure."""

from __future__ import annotations

from overweave.core.printable import to_safe_line
from overweave.fleet.interface.control_plane import ControlPlane, Membership
from overweave.fleet.networks import focus_on_network, list_networks
from overweave.network.underlay.addresses import collect_fleet_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import LOCKED, READY, Node

from .expiry import check_expired_nodes
from .managers import describe_single_manager, is_electing
from .nodes import find_drained_hosts, list_foreign_nodes, map_nodes_to_hosts


def describe_control_plane(facts: FleetFacts) -> ControlPlane:
    """Return the state of the swarm and of its nodes."""
    node_ids = {facts.node_id(name) for name in facts.fleet.names}
    hint = "name a manager with -H, too: a worker lists only networks that it uses"
    expired = check_expired_nodes(facts)
    return ControlPlane(
        _describe_members(facts, {finding.host: f"{finding.seen}: {finding.fix}" for finding in expired}),
        _describe_swarm(facts) + _describe_late_certificate(facts),
        down=_explain_outage(facts),
        is_led_elsewhere=_is_led_elsewhere(facts),
        is_electing=is_electing(facts),
        missing_network_hint="" if facts.swarm else hint,
        knows_all_members=bool(facts.led_swarm),
        unnamed_engines=sorted(
            node.name or node.id for node in facts.nodes.values() if node.id not in node_ids
        ),
        unlisted=[describe_unlisted(node) for node in list_foreign_nodes(facts)],
        warnings=[single.line] if (single := describe_single_manager(facts)) else (),
        obstacles=expired,
    )


def list_hosts_showing(facts: FleetFacts, network: str) -> set[str]:
    """Return the hosts whose engines should list this network.

    A worker lists only the networks that its containers use.
    """
    names = set(facts.fleet.names)
    if anchored := next((listed for listed in list_networks(facts) if listed.name == network), None):
        return names - find_drained_hosts(focus_on_network(facts, anchored)).keys()
    return {name for name in names if facts.hosts[name].member.manager}


def _describe_members(facts: FleetFacts, known: dict[str, str]) -> dict[str, Membership]:
    """Return each host's membership: whether its node is ready, its role, and its problem, which for some
    hosts is ``known``."""
    nodes = {name: facts.nodes.get(facts.hosts[name].member.node) for name in facts.fleet.names}
    ready = {name for name, node in nodes.items() if node and node.ready}
    return {
        name: Membership(
            name in ready,
            len(ready) - 1 if name in ready else 0,
            _describe_role(facts.hosts[name], node),
            known.get(name) or _describe_node_problem(facts, name),
        )
        for name, node in nodes.items()
    }


def _explain_outage(facts: FleetFacts) -> str:
    """Return why the swarm is unusable, or "" if it has a leader."""
    if facts.led_swarm:
        return ""
    return "the swarm has no leader" if facts.swarm else "no manager answers with a leader"


def _is_led_elsewhere(facts: FleetFacts) -> bool:
    """Return whether no manager answers because all of them are outside the fleet."""
    manager_addresses = {address for host in facts.hosts.values() for address in host.member.managers}
    return (
        facts.swarm is None
        and bool(manager_addresses)
        and not manager_addresses & collect_fleet_addresses(facts)
    )


def _describe_role(host: HostFacts, node: Node | None) -> str:
    if host.member.state == LOCKED:
        return "manager LOCKED"
    if node is None:
        return "-"
    return f"{node.role} {'leads' if node.leader else node.manager or node.state}"


def _describe_swarm(facts: FleetFacts) -> str:
    if facts.swarm is None:
        return "no manager of a swarm answers"
    nodes = facts.swarm.nodes.values()
    ready = sum(node.ready for node in nodes)
    names = map_nodes_to_hosts(facts)
    leader = next((f"leader {names.get(node.id, node.name)}" for node in nodes if node.leader), "no leader")
    return f"swarm, {leader}, {ready} of {len(nodes)} nodes ready"


def _describe_late_certificate(facts: FleetFacts) -> str:
    """Return a clause for the status line about the first node certificate to expire whose renewal is
    overdue; "" for none."""
    late = {
        n: c
        for n, host_facts in facts.hosts.items()
        if (c := host_facts.node_certificate) and c.is_renewal_overdue
    }
    if not late:
        return ""
    host, first = min(late.items(), key=lambda item: item[1].ends)
    return f", the certificate of {host} {'expired' if first.ended else 'expires'} on {first.ends:%Y-%m-%d}"


def describe_unlisted(node: Node) -> str:
    """Describe a node that is in the swarm but not in the inventory."""
    state = "" if node.ready else f", {node.manager if node.state == READY else node.state}"
    label = to_safe_line(f"{node.name} ({node.address}, {node.role}{state})", 200)
    return f"{label} is in the swarm and not in the inventory"


def _describe_node_problem(facts: FleetFacts, name: str) -> str:
    member, node = facts.hosts[name].member, facts.node(name)
    if member.state == LOCKED:
        return "the manager is locked"
    if not member.there or (facts.swarm and node is None):
        return "the engine is not in the swarm"
    if node is None or node.ready:
        return ""
    return to_safe_line(f"the {node.role} is {node.manager if node.state == READY else node.state}", 80)
