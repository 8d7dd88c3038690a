"""The state of a cluster store. Pure."""

from __future__ import annotations

from overweave.core.model import Fleet
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.control_plane import ControlPlane, Membership
from overweave.network.underlay.addresses import choose_advertise_addresses, collect_fleet_addresses
from overweave.remote.facts.docker.docker_unit import DROP_IN
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.gossip.islands import find_unseen_peers

from . import store_agent
from .facts.cluster import ClusterFacts
from .placement import collect_server_addresses


def describe_control_plane(facts: FleetFacts) -> ControlPlane:
    """Return the state of the store, and of the engines that use it."""
    cluster = facts.part(ClusterFacts)
    engines = {node.rpartition(":")[0] for node in (cluster.store.nodes if cluster.store else ())}
    return ControlPlane(
        _describe_members(facts),
        _describe_store(facts),
        down=_explain_outage(facts),
        is_led_elsewhere=_is_led_elsewhere(facts),
        hides_networks=not cluster.led_store and any(host.uses_store for host in facts.hosts.values()),
        knows_all_members=bool(cluster.led_store),
        unnamed_engines=sorted(engines - facts.ipv4_addresses),
        other_addresses=(engines | _list_gossiping_addresses(facts)) - facts.ipv4_addresses,
        unlisted=_describe_unlisted(facts),
        setup=f"the engines use {_locate_store(facts.fleet)}, by the drop-in {DROP_IN}",
    )


def _list_gossiping_addresses(facts: FleetFacts) -> set[str]:
    """Return the addresses of the engines in the gossip, if the store can't name its own."""
    views = () if facts.part(ClusterFacts).led_store else facts.views.values()
    return {str(member.address) for view in views for member in view.members if member.alive}


def _describe_members(facts: FleetFacts) -> dict[str, Membership]:
    """Return each host's membership: its registration, its gossip peers and the state of its store
    agent."""
    advertise, unseen_by = choose_advertise_addresses(facts)[0], find_unseen_peers(facts.views)
    cluster = facts.part(ClusterFacts)
    nodes = cluster.store.nodes if cluster.store else frozenset()
    return {
        name: Membership(
            name in advertise and advertise[name].node in nodes,
            len(facts.views) - 1 - len(unseen_by.get(name, ())) if name in facts.views else 0,
            _describe_store_agent(facts.hosts[name]),
            _describe_membership_problem(facts, facts.hosts[name]),
        )
        for name in facts.fleet.names
    }


def _describe_store(facts: FleetFacts) -> str:
    """Describe the store, its leader and the number of registered engines in one line."""
    fleet, store = facts.fleet, facts.part(ClusterFacts).store
    if store is None:
        return "none runs"
    leader = f"leader {store.leader}, {len(store.nodes)} engines registered"
    return f"{_locate_store(fleet)}, {leader if store.leader else 'no leader'}"


def _locate_store(fleet: Fleet) -> str:
    store = fleet.store
    location = f"at {store.external_endpoint}" if store.external else f"on {', '.join(fleet.servers)}"
    return f"{store.title} {location}"


def _explain_outage(facts: FleetFacts) -> str:
    """Return why the store is unusable, or "" if it has a leader."""
    cluster = facts.part(ClusterFacts)
    if cluster.led_store:
        return ""
    return "the store has no leader" if cluster.store else "the store does not answer"


def _is_led_elsewhere(facts: FleetFacts) -> bool:
    """Return whether the store does not answer because all its servers are outside the fleet."""
    server_addresses = collect_server_addresses(facts)
    is_silent = facts.part(ClusterFacts).store is None and not facts.fleet.store.external
    return is_silent and bool(server_addresses) and not server_addresses & collect_fleet_addresses(facts)


def _describe_unlisted(facts: FleetFacts) -> list[str]:
    """Return a message for each address that is in the store but not in the inventory."""
    cluster = facts.part(ClusterFacts)
    if cluster.store is None or facts.fleet.store.external:
        return []
    store_addresses = {node.rpartition(":")[0] for node in cluster.store.nodes} | {
        *cluster.store.members.values()
    }
    return [
        f"{to_safe_line(address, 60)} is in the store and not in the inventory"
        for address in sorted(store_addresses - collect_fleet_addresses(facts))
    ]


def _describe_store_agent(host: HostFacts) -> str:
    part = store_agent.find_managed_agent(host)
    return f"{part.label} {'up' if part.running else 'STOPPED'}" if part else "-"


def _describe_membership_problem(facts: FleetFacts, host: HostFacts) -> str:
    """Return why the host is no working member of the cluster, such as an unregistered engine; "" if it is
    one."""
    if (part := store_agent.find_managed_agent(host)) and not part.running:
        return "its part of the store is stopped"
    cluster = facts.part(ClusterFacts)
    if cluster.led_store and host.advertised not in {
        node.rpartition(":")[0] for node in cluster.led_store.nodes
    }:
        return "the engine is not registered in the store"
    if facts.views and host.name not in facts.views:
        return "the engine is not in the gossip"
    return ""
