"""Finds what would break a listed network on a host, before it is created. Pure.

A host can't see whether a hypervisor or a switch drops frames with other MACs than its own. The proof after
the change measures it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.agent.model.segments import SEGMENT_INTERFACE
from overweave.checks.preflight import advisories
from overweave.core.declared_networks import (
    BRIDGE,
    DECLARED_NETWORK_LABEL,
    EXTERNAL_LABEL,
    MACVLAN,
    PARENT_INTERFACE_DRIVERS,
    WantedNetwork,
)
from overweave.core.findings import Finding, error, warning
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.model import ENCRYPTED
from overweave.fleet.interface.lookup import backend_of
from overweave.network.underlay.free_subnets import find_free_bridge_subnet, list_common_subnets
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.needed_subnets import NeededSubnet

from .parents import ParentFacts
from .substitutes import advise_on_name

MAC_FILTERING_HYPERVISORS = {
    "vmware": "its port group needs promiscuous mode, MAC address changes and forged transmits",
    "microsoft": "its adapter needs `Set-VMNetworkAdapter -MacAddressSpoofing On`",
    "amazon": "its network takes no address but those of the instance",
    "google": "its network takes no address but those of the instance",
    "oracle": "its adapter needs promiscuous mode 'Allow All'",
}
"""Virtual machines, as systemd-detect-virt names them, that drop frames with other MACs by default."""
NON_PARENT_PREFIXES = ("veth", "docker", "br-", "ow-")


def check_declared_networks(facts: FleetFacts, parents: Mapping[str, ParentFacts]) -> Iterator[Finding]:
    """Check the inventory's ``networks`` against the hosts before anything changes, and yield the errors
    and warnings.

    ``parents`` has the interfaces of each host with a macvlan or ipvlan network.
    """
    backend, fleet_subnets = backend_of(facts.fleet), list_common_subnets(facts)
    if any(network.encrypted for network in facts.fleet.networks or ()):
        yield from advisories.check_engine_advisories(facts, ENCRYPTED)
    for network in facts.fleet.networks or ():
        hosts = [name for name in network.hosts if name in facts.fleet.names]
        if network.driver in PARENT_INTERFACE_DRIVERS:
            for host in hosts:
                yield from _check_parent_interface(network, host, parents[host])
                yield from _check_parent_unused(network, host, facts)
            yield from _check_parent_mtus_match(network, {h: parents[h] for h in hosts})
            yield from _check_host_address_overlap(network, facts)
        elif network.driver == BRIDGE:
            for host in hosts:
                yield from _check_route_overlap(network, host, facts)
                yield from _check_shadowed_peers(network, host, fleet_subnets, facts)
        elif rule := backend.name_rule(network.name):
            yield error(
                "networks.name",
                f"a {backend.traits.noun} can't have a network called {network.name}",
                matters=rule,
                fix=advise_on_name(network),
            )
        elif (
            network.project
            or network.fixed
            or EXTERNAL_LABEL in network.labels
            or backend.traits.routes_on_hosts
        ):
            yield from backend.check_further_network(facts, network)
            for host in hosts:
                if not ((existing := facts.hosts[host].network(network.name)) and existing.spans_hosts):
                    yield from _check_route_overlap(network, host, facts)
                    yield from _check_shadowed_peers(network, host, fleet_subnets, facts)


def _check_parent_interface(network: WantedNetwork, host: str, parents: ParentFacts) -> Iterator[Finding]:
    """Yield what keeps a macvlan or ipvlan network from working on a host: no kernel support, an unusable
    parent interface, or a hypervisor that filters MACs."""
    name, driver = network.parents[host], network.driver
    subject = f"network {network.name}"
    base, dot, _ = name.partition(".")
    for kind in (driver, *(["vlan"] if dot else [])):
        if why := parents.lacks.get(kind):
            yield error(
                "networks.kernel",
                f"{subject}: its kernel can't create {kind} interfaces: {why}",
                fix=f"`modprobe {'8021q' if kind == 'vlan' else kind}` there, or a kernel that has it",
                host=host,
            )

    def make_parent_error(problem: str, fix: str) -> Finding:
        """Return an error finding about the network's parent interface on this host."""
        return error("networks.parent", f"{subject}: {problem}", fix=fix, host=host)

    if (parent := parents.find_parent(name)) is None:
        candidates = ", ".join(
            n for n in parents.interfaces if n != "lo" and not n.startswith(NON_PARENT_PREFIXES)
        )
        yield make_parent_error(
            f"there is no interface {base}", f"name one of {candidates or 'its own'} by `parent` or `parents`"
        )
        return
    if not parent.up:
        yield make_parent_error(f"{parent.name} is down", f"`ip link set {parent.name} up` there")
    if parent.bridge:
        yield make_parent_error(
            f"{parent.name} is a port of the bridge {parent.bridge}, which takes all its frames",
            f"name {parent.bridge} as the parent",
        )
    if parent.wireless and driver == MACVLAN:
        yield make_parent_error(
            f"{parent.name} is wireless, and access points take only frames with its own MAC",
            "use `driver: ipvlan`: its containers share the MAC of the parent",
        )
    if driver == MACVLAN and parents.machine in MAC_FILTERING_HYPERVISORS:
        yield warning(
            "networks.machine",
            f"{subject}: it is a virtual machine of {parents.machine}, which may drop frames of other MACs",
            matters="containers could not reach other hosts then; the proof measures it",
            fix=f"{MAC_FILTERING_HYPERVISORS[parents.machine]}; or `driver: ipvlan`",
            host=host,
        )


def _check_parent_unused(network: WantedNetwork, host: str, facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error if another Docker network on the host already uses this network's parent interface."""
    for other in facts.hosts[host].networks:
        on_parent = (
            other.driver in PARENT_INTERFACE_DRIVERS and other.options.get("parent") == network.parents[host]
        )
        if other.name != network.name and on_parent:
            yield error(
                "networks.parent",
                f"network {network.name}: {network.parents[host]} is the parent of the docker network "
                f"{other.name}, and an engine can have only one network on each",
                fix=f"give it another parent or a `vlan:`, or `docker network rm {other.name}` there",
                host=host,
            )


def _check_parent_mtus_match(network: WantedNetwork, parents: Mapping[str, ParentFacts]) -> Iterator[Finding]:
    mtus = {
        host: p.mtu
        for host, host_parents in parents.items()
        if (p := host_parents.find_parent(network.parents[host]))
    }
    if len(set(mtus.values())) > 1:
        shown = ", ".join(f"{network.parents[host]} of {host} has {size}" for host, size in mtus.items())
        yield error(
            "networks.mtu",
            f"network {network.name}: its parents have different MTUs: {shown}",
            matters="larger packets are lost silently: nothing on the wire splits them",
            fix="give all of them the same with `ip link set INTERFACE mtu BYTES`",
        )


def _check_host_address_overlap(network: WantedNetwork, facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error for each IP address of a host that lies in a range from which this network assigns
    container addresses, unless it is reserved."""
    for subnet in network.subnets:
        reserved_addresses = {subnet.gateway, *subnet.reserved.values()}
        for host in facts.fleet.names:
            for interface in facts.hosts[host].interfaces.all:
                for address in (a.ip for a in interface.addresses if not interface.name.startswith("ow-")):
                    owner = next((h for h, part in subnet.ranges.items() if address in part), "")
                    if owner and address not in reserved_addresses:
                        yield error(
                            "networks.address",
                            f"network {network.name}: {address} of {interface.name} is in the range "
                            f"{subnet.ranges[owner]} that {owner} gives to containers",
                            fix="give a `range` without it, or name it under `reserved`",
                            host=host,
                        )


def _check_shadowed_peers(
    network: WantedNetwork, host: str, fleet_subnets: Sequence[NeededSubnet], facts: FleetFacts
) -> Iterator[Finding]:
    """Yield an error if a new bridge network's subnet covers remote addresses that the host needs: packets
    to them would go to the bridge instead of the router.

    ``fleet_subnets`` are the subnets that every host must reach, such as the administrator's.
    """
    host_facts = facts.hosts[host]
    existing = host_facts.network(network.name)
    present = set(parse_ipv4_subnets(existing.subnets if existing else ()))
    links = {route.destination for route in host_facts.interfaces.routes}
    known = [*fleet_subnets, *(peer for peer in host_facts.known if peer.subnet.prefixlen == 32)]
    for subnet in (
        listed.subnet for listed in network.subnets if not any(map(listed.subnet.overlaps, present))
    ):
        reached = (peer for peer in known if peer.subnet.overlaps(subnet) and peer.subnet not in links)
        if peer := next(reached, None):
            free = find_free_bridge_subnet(facts)
            # A host that had this network until lately still remembers the connections of its containers.
            address, peers = peer.subnet.network_address, host_facts.peers
            may_be_ours = network.is_fleet_wide and not peer.common and address not in peers.resolvers
            yield (warning if may_be_ours else error)(
                "networks.reached",
                f"network {network.name} can't have {subnet}: {peer.why}",
                matters="what the host sends there would go to that bridge",
                fix="choose another subnet" + (f": {free} is free on all hosts" if free else ""),
                host=host,
            )


def _is_fleet_bridge(network: NetworkFact) -> bool:
    return network.driver == BRIDGE and network.spans_hosts and DECLARED_NETWORK_LABEL in network.labels


def _check_route_overlap(network: WantedNetwork, host: str, facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error for each route of the host that conflicts with a subnet of this bridge network."""
    existing_subnets = {
        subnet
        for fact in facts.hosts[host].networks
        if fact.name == network.name or (network.is_fleet_wide and _is_fleet_bridge(fact))
        for subnet in parse_ipv4_subnets(fact.subnets)
    }
    for subnet in network.subnets:
        for route in facts.hosts[host].interfaces.routes:
            is_wider_gateway_route = route.gateway and route.destination.prefixlen < subnet.subnet.prefixlen
            if (
                route.destination.overlaps(subnet.subnet)
                and route.destination not in existing_subnets
                and not is_wider_gateway_route
                # The backend compares its own networks, and such a bridge keeps its route after a prune.
                and not (network.is_fleet_wide and SEGMENT_INTERFACE.fullmatch(route.interface))
            ):
                yield error(
                    "networks.routes",
                    f"network {network.name}: its subnet {subnet.subnet} overlaps the route to "
                    f"{route.destination} on {route.interface}",
                    fix="choose another subnet",
                    host=host,
                )
