"""Does each host have an address that the others reach, and is the wanted subnet free everywhere?"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import filterfalse, product

from overweave.core.findings import Finding, error, warning
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.model import Fleet
from overweave.fleet.interface.lookup import find_subnet_manager, load_data_paths
from overweave.fleet.networks import find_fleet_networks
from overweave.network.planning.gateway_bridge import find_overlapping_candidate, get_address_pools
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.underlay.free_subnets import find_free_overlay_subnet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.net.interfaces import Route

VIRTUALBOX_NAT_ADDRESS = "10.0.2.15"
"""The address that VirtualBox gives to every machine that Vagrant creates."""
WANTED_ADDRESSES_PER_HOST = 4
"""How many addresses of the overlay each host needs: for its anchor, a probe, and two for its user."""
MIN_ADDRESSES_PER_HOST = 2
RESERVED_ADDRESS_COUNT = 3
"""No container can have these addresses of a subnet: its first, its last and the gateway's."""


def _suggest_free_subnet(facts: FleetFacts) -> str:
    pools = {base for host in facts.hosts.values() for base, _ in get_address_pools(host)}
    length = facts.fleet.network.subnet.prefixlen
    free = find_free_overlay_subnet(facts, length, pools) or find_free_overlay_subnet(facts, length)
    if free is None:
        return "choose another subnet with --subnet or `network: subnet:`"
    return f"take one that is free on all hosts: `--subnet {free}`, or `network: subnet:` in the inventory"


def _is_flannel_mode(facts: FleetFacts) -> bool:
    """Return whether flannel manages the subnet.

    Flannel's range has routes and other users by design. The backend checks each host's own part.
    """
    return bool(find_subnet_manager(facts.fleet))


def check_advertise_addresses(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts for which no address to advertise can be determined."""
    for e in choose_advertise_addresses(facts)[1]:
        yield error("addresses.advertise", e.message, fix=e.hint, host=e.host)


def check_virtualbox_nat(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts that would advertise VirtualBox's NAT address, which no other host can reach."""
    if len(facts.fleet.hosts) < 2:
        return
    for name, advertise in choose_advertise_addresses(facts)[0].items():
        if advertise.address == VIRTUALBOX_NAT_ADDRESS:
            others = [
                f"{i.name} ({a.ip})"
                for i in facts.hosts[name].interfaces.all
                for a in i.addresses
                if str(a.ip) != VIRTUALBOX_NAT_ADDRESS and not i.is_dockers
            ]
            yield error(
                "addresses.nat",
                f"it would advertise {VIRTUALBOX_NAT_ADDRESS}, "
                "which VirtualBox gives to every machine behind its NAT",
                matters="no other host reaches it there (moby/moby#17248)",
                fix="set `advertise:` in the inventory to an address that the others reach: it has "
                f"{', '.join(others) or 'no other'}",
                host=name,
            )


def check_resolvers_outside_subnet(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts whose DNS server has an address inside the overlay's subnet."""
    for name, machine in facts.machines.items():
        for resolver in machine.names.resolvers:
            if resolver in facts.fleet.network.subnet and not _is_flannel_mode(facts):
                yield error(
                    "addresses.resolvers",
                    f"its name server {resolver} is inside the subnet {facts.fleet.network.subnet}",
                    matters="containers of the overlay would look for it inside the overlay "
                    "(moby/moby#19499)",
                    host=name,
                    fix=_suggest_free_subnet(facts),
                )


def check_engine_address_pools(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of engines whose next subnets for local networks lie in the subnet of a network of the fleet."""
    if _is_flannel_mode(facts):
        return
    main = facts.fleet.network.subnet
    # A segment is a bridge on each host, whose subnet the engine avoids.
    overlays = (network for network in find_fleet_networks(facts).values() if network.driver == "overlay")
    subnets = (main, *(subnet for network in overlays for subnet in parse_ipv4_subnets(network.subnets)))
    for wanted, name in product(dict.fromkeys(subnets), facts.fleet.names):
        host = facts.hosts[name]
        if subnet := find_overlapping_candidate(host, wanted):
            in_engine = f"set `default-address-pools` in /etc/docker/daemon.json to ranges outside {wanted}"
            other = f"; or, for a new overlay, {_suggest_free_subnet(facts)}" if wanted == main else ""
            yield warning(
                "addresses.pools",
                f"its engine's address pools have {subnet}, which overlaps the subnet {wanted}",
                matters="a new local network may hide a part of the overlay, or find no free subnet",
                fix=f"{in_engine}, and restart the engine{other}",
                host=name,
            )


def check_subnet_size(facts: FleetFacts) -> Iterator[Finding]:
    """Report an overlay subnet that has too few addresses for the number of hosts."""
    subnet, host_count = facts.fleet.network.subnet, len(facts.fleet.hosts)
    usable = max(subnet.num_addresses - RESERVED_ADDRESS_COUNT, 0)
    if usable >= WANTED_ADDRESSES_PER_HOST * host_count:
        return
    meets_minimum = usable >= MIN_ADDRESSES_PER_HOST * host_count
    rest = ", and the rest is soon used up (moby/moby#43052)" if meets_minimum else ""
    yield (warning if meets_minimum else error)(
        "addresses.room",
        f"{subnet} has {usable} addresses for containers on {host_count} hosts",
        matters=f"Overweave takes two on each host{rest}",
        fix="choose a larger subnet with --subnet or `network: subnet:`",
    )


def check_subnet_overlaps(facts: FleetFacts) -> list[Finding]:
    """Report routes, Docker networks and peer addresses that overlap the overlay's subnet."""
    if _is_flannel_mode(facts):
        return []
    findings = [
        found for name in facts.fleet.names for found in _check_host_overlaps(facts.fleet, facts.hosts[name])
    ]
    findings += _check_peers_outside_subnet(facts, {finding.host for finding in findings})
    fix_hint = _suggest_free_subnet(facts) if findings else ""
    return [replace(finding, fix=fix_hint) for finding in findings]


def _check_peers_outside_subnet(facts: FleetFacts, reported_hosts: set[str]) -> Iterator[Finding]:
    """Warn if the overlay's subnet contains the address of a machine that a host reaches through a router:
    containers could not reach that machine.

    ``reported_hosts`` already have an overlap finding, and are skipped. So are hosts that have the
    overlay, whose connections may lead into it. DNS servers are left to `check_resolvers_outside_subnet`.
    """
    wanted = facts.fleet.network.subnet
    for host in facts.hosts.values():
        exists = host.network(facts.fleet.network.name)
        servers = {IPv4Network(resolver) for resolver in host.peers.resolvers}
        peers = (k for k in host.known if k.subnet.prefixlen == 32 and k.subnet not in servers)
        covered = next((k for k in peers if k.subnet.overlaps(wanted)), None)
        if covered and not exists and host.name not in reported_hosts:
            seen = f"the subnet {wanted} covers {covered.subnet.network_address}: {covered.why}"
            matters = "containers would not reach what is there"
            yield warning("addresses.peers", seen, matters=matters, host=host.name)


def _check_host_overlaps(fleet: Fleet, host: HostFacts) -> Iterator[Finding]:
    """Report a host's routes and other Docker networks that overlap the overlay's subnet."""
    wanted = fleet.network.subnet
    # A wide route through a router may lead anywhere: to a company's whole 10.0.0.0/8, or into a VPN that
    # takes all traffic in two halves.
    main_destinations = {route.destination for route in host.interfaces.routes}
    by_policy = (route for route in host.policy_routes if route.destination not in main_destinations)
    routes: Iterable[Route] = (*host.interfaces.routes, *by_policy)
    existing = host.network(fleet.network.name)
    for path in load_data_paths():
        if path.carries_network(host, fleet.network.name) or (existing and path.owns_network(existing)):
            routes = filterfalse(path.owns_route, routes)
    for route in routes:
        if route.destination.prefixlen > 1 and route.destination.overlaps(wanted):
            wide = route.gateway and route.destination.prefixlen < wanted.prefixlen
            # A rule may keep the containers' packets from another table anyway.
            is_uncertain = wide or route.destination not in main_destinations
            yield (warning if is_uncertain else error)(
                "addresses.routes",
                f"the subnet {wanted} overlaps the route to {route.destination} on {route.interface}",
                matters="containers would not reach what is there" if is_uncertain else "",
                host=host.name,
            )
    for network in host.networks:
        for subnet in parse_ipv4_subnets(network.subnets):
            if (
                network.name != fleet.network.name
                and subnet not in main_destinations
                and subnet.overlaps(wanted)
            ):
                seen = f"the subnet {wanted} overlaps {subnet} of the docker network {network.name}"
                yield error("addresses.networks", seen, host=host.name)
