"""Does each host have an address that the others reach, and is the wanted subnet free everywhere?"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.core.findings import Finding, error, warning
from overweave.core.ip import ipv4_networks
from overweave.core.model import Fleet
from overweave.overlay.addresses import addresses
from overweave.overlay.free_subnets import free_overlay_subnet
from overweave.overlay.gateway_bridge import address_pools, first_subnet_within
from overweave.overlay.interface.lookup import (
    find_subnet_manager,
    load_data_paths,
)
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.interfaces import Route

NAT = "10.0.2.15"
"""The address that VirtualBox gives to every machine that Vagrant creates."""
ENOUGH = 4
"""How many addresses of the overlay each host needs: for its anchor, a probe, and two for its user."""
LEAST = 2
TAKEN = 3
"""No container can have these addresses of a subnet: its first, its last and the gateway's."""


def _free_subnet(facts: FleetFacts) -> str:
    pools = {base for host in facts.hosts.values() for base, _ in address_pools(host)}
    length = facts.fleet.network.subnet.prefixlen
    free = free_overlay_subnet(facts, length, pools) or free_overlay_subnet(facts, length)
    if free is None:
        return "choose another subnet with --subnet or `network: subnet:`"
    return f"take one that is free on all hosts: `--subnet {free}`, or `network: subnet:` in the inventory"


def _is_flannels(facts: FleetFacts) -> bool:
    """Its range has routes and other users by design. The backend checks each host's own part."""
    return bool(find_subnet_manager(facts.fleet))


def advertised(facts: FleetFacts) -> Iterator[Finding]:
    for e in addresses(facts)[1]:
        yield error("addresses.advertise", e.message, fix=e.hint, host=e.host)


def nat(facts: FleetFacts) -> Iterator[Finding]:
    """Finds hosts that would advertise VirtualBox's address, which reaches nobody."""
    if len(facts.fleet.hosts) < 2:
        return
    for name, advertise in addresses(facts)[0].items():
        if advertise.address == NAT:
            others = [
                f"{i.name} ({a.ip})"
                for i in facts.hosts[name].interfaces.all
                for a in i.addresses
                if str(a.ip) != NAT and not i.is_dockers
            ]
            yield error(
                "addresses.nat",
                f"it would advertise {NAT}, which VirtualBox gives to every machine behind its NAT",
                matters="no other host reaches it there (moby/moby#17248)",
                fix="set `advertise:` in the inventory to an address that the others reach: it has "
                f"{', '.join(others) or 'no other'}",
                host=name,
            )


def resolvers(facts: FleetFacts) -> Iterator[Finding]:
    for name, machine in facts.machines.items():
        for resolver in machine.names.resolvers:
            if resolver in facts.fleet.network.subnet and not _is_flannels(facts):
                yield error(
                    "addresses.resolvers",
                    f"its name server {resolver} is inside the subnet {facts.fleet.network.subnet}",
                    matters="containers of the overlay would look for it inside the overlay "
                    "(moby/moby#19499)",
                    host=name,
                    fix=_free_subnet(facts),
                )


def engine_pools(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of engines whose next subnets for local networks lie in the subnet of the fleet's network."""
    if _is_flannels(facts):
        return
    wanted = facts.fleet.network.subnet
    for name in facts.fleet.names:
        host = facts.hosts[name]
        if subnet := first_subnet_within(host, wanted):
            in_engine = f"set `default-address-pools` in /etc/docker/daemon.json to ranges outside {wanted}"
            yield warning(
                "addresses.pools",
                f"its engine's address pools have {subnet}, which overlaps the subnet {wanted}",
                matters="a new local network may hide a part of the overlay, or find no free subnet",
                fix=f"{in_engine}, and restart the engine; or, for a new overlay, {_free_subnet(facts)}",
                host=name,
            )


def room(facts: FleetFacts) -> Iterator[Finding]:
    subnet, hosts = facts.fleet.network.subnet, len(facts.fleet.hosts)
    usable = max(subnet.num_addresses - TAKEN, 0)
    if usable >= ENOUGH * hosts:
        return
    enough = usable >= LEAST * hosts
    rest = ", and the rest is soon used up (moby/moby#43052)" if enough else ""
    yield (warning if enough else error)(
        "addresses.room",
        f"{subnet} has {usable} addresses for containers on {hosts} hosts",
        matters=f"Overweave takes two on each host{rest}",
        fix="choose a larger subnet with --subnet or `network: subnet:`",
    )


def subnets(facts: FleetFacts) -> list[Finding]:
    if _is_flannels(facts):
        return []
    findings = [found for name in facts.fleet.names for found in _overlaps(facts.fleet, facts.hosts[name])]
    findings += _covered_peers(facts, {finding.host for finding in findings})
    another = _free_subnet(facts) if findings else ""
    return [replace(finding, fix=another) for finding in findings]


def _covered_peers(facts: FleetFacts, refused: set[str]) -> Iterator[Finding]:
    """Single addresses that a host reaches through a router, and that lie in the wanted subnet. Not once the
    overlay exists: the host's connections may then lead into it. `resolvers` reports name servers."""
    wanted = facts.fleet.network.subnet
    for host in facts.hosts.values():
        exists = host.network(facts.fleet.network.name)
        servers = {IPv4Network(resolver) for resolver in host.peers.resolvers}
        peers = (k for k in host.known if k.subnet.prefixlen == 32 and k.subnet not in servers)
        covered = next((k for k in peers if k.subnet.overlaps(wanted)), None)
        if covered and not exists and host.name not in refused:
            seen = f"the subnet {wanted} covers {covered.subnet.network_address}: {covered.why}"
            matters = "containers would not reach what is there"
            yield warning("addresses.peers", seen, matters=matters, host=host.name)


def _overlaps(fleet: Fleet, host: HostFacts) -> Iterator[Finding]:
    wanted = fleet.network.subnet
    # A wide route through a router may lead anywhere: to a company's whole 10.0.0.0/8, or into a VPN that
    # takes all traffic in two halves.
    routed = {route.destination for route in host.interfaces.routes}
    by_policy = (route for route in host.policy_routes if route.destination not in routed)
    routes: Iterable[Route] = (*host.interfaces.routes, *by_policy)
    for path in load_data_paths():
        routes = path.exclude_own_routes(host, fleet.network.name, routes)
    for route in routes:
        if route.destination.prefixlen > 1 and route.destination.overlaps(wanted):
            wide = route.gateway and route.destination.prefixlen < wanted.prefixlen
            # A rule may keep the containers' packets from another table anyway.
            beyond = wide or route.destination not in routed
            yield (warning if beyond else error)(
                "addresses.routes",
                f"the subnet {wanted} overlaps the route to {route.destination} on {route.interface}",
                matters="containers would not reach what is there" if beyond else "",
                host=host.name,
            )
    for network in host.networks:
        for subnet in ipv4_networks(network.subnets):
            if network.name != fleet.network.name and subnet not in routed and subnet.overlaps(wanted):
                seen = f"the subnet {wanted} overlaps {subnet} of the docker network {network.name}"
                yield error("addresses.networks", seen, host=host.name)
