"""Does each host have an address that the others reach, and is the wanted subnet free everywhere?"""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

from overweave.core.findings import Finding, error, warning
from overweave.core.model import Fleet
from overweave.overlay.addresses import addresses
from overweave.overlay.free_subnets import free_overlay_subnet
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

NAT = "10.0.2.15"
"""The address that VirtualBox gives to every machine that Vagrant creates."""
ENOUGH = 4
"""How many addresses of the overlay each host needs: for its anchor, a probe, and two for its user."""
LEAST = 2
TAKEN = 3
"""No container can have these addresses of a subnet: its first, its last and the gateway's."""


def _free_subnet(facts: FleetFacts) -> str:
    """What to do if the wanted subnet is taken."""
    free = free_overlay_subnet(facts, facts.fleet.network.subnet.prefixlen)
    if free is None:
        return "choose another subnet with --subnet or `network: subnet:`"
    return f"take one that is free on all hosts: `--subnet {free}`, or `network: subnet:` in the inventory"


def advertised(facts: FleetFacts) -> list[Finding]:
    _, refused = addresses(facts)
    return [error("addresses.advertise", e.message, fix=e.hint, host=e.host) for e in refused]


def nat(facts: FleetFacts) -> list[Finding]:
    """Finds hosts that would advertise VirtualBox's address, which reaches nobody."""
    chosen, _ = addresses(facts)
    if len(facts.fleet.hosts) < 2:
        return []
    findings = []
    for name, advertise in chosen.items():
        if advertise.address == NAT:
            others = [
                f"{i.name} ({a.ip})"
                for i in facts.hosts[name].interfaces.all
                for a in i.addresses
                if str(a.ip) != NAT and not i.is_dockers
            ]
            findings.append(
                error(
                    "addresses.nat",
                    f"it would advertise {NAT}, which VirtualBox gives to every machine behind its NAT",
                    matters="no other host reaches it there (moby/moby#17248)",
                    fix="set `advertise:` in the inventory to an address that the others reach: it has "
                    f"{', '.join(others) or 'no other'}",
                    host=name,
                )
            )
    return findings


def resolvers(facts: FleetFacts) -> list[Finding]:
    return [
        error(
            "addresses.resolvers",
            f"its name server {resolver} is inside the subnet {facts.fleet.network.subnet}",
            matters="containers of the overlay would look for it inside the overlay (moby/moby#19499)",
            host=name,
            fix=_free_subnet(facts),
        )
        for name, machine in facts.machines.items()
        for resolver in machine.names.resolvers
        if resolver in facts.fleet.network.subnet
    ]


def room(facts: FleetFacts) -> list[Finding]:
    subnet, hosts = facts.fleet.network.subnet, len(facts.fleet.hosts)
    usable = max(subnet.num_addresses - TAKEN, 0)
    if usable >= ENOUGH * hosts:
        return []
    enough = usable >= LEAST * hosts
    make = warning if enough else error
    return [
        make(
            "addresses.room",
            f"{subnet} has {usable} addresses for containers on {hosts} hosts",
            matters="Overweave takes two on each host, and the rest is soon used up (moby/moby#43052)"
            if enough
            else "Overweave takes two on each host",
            fix="choose a larger subnet with --subnet or `network: subnet:`",
        )
    ]


def subnets(facts: FleetFacts) -> list[Finding]:
    findings = [
        finding for name in facts.fleet.names for finding in _overlaps(facts.fleet, facts.hosts[name])
    ]
    findings += _covered_peers(facts, {finding.host for finding in findings})
    another = _free_subnet(facts) if findings else ""
    return [replace(finding, fix=another) for finding in findings]


def _covered_peers(facts: FleetFacts, refused: set[str]) -> list[Finding]:
    """Single addresses that a host reaches through a router, and that lie in the wanted subnet. Not once the
    overlay exists: the host's connections may then lead into it. `resolvers` reports name servers."""
    wanted = facts.fleet.network.subnet
    findings = []
    for host in facts.hosts.values():
        exists = isinstance(host.engine, Engine) and host.engine.network(facts.fleet.network.name)
        servers = {IPv4Network(resolver) for resolver in host.peers.resolvers}
        peers = (k for k in host.known if k.subnet.prefixlen == 32 and k.subnet not in servers)
        covered = next((k for k in peers if k.subnet.overlaps(wanted)), None)
        if covered and not exists and host.name not in refused:
            seen = f"the subnet {wanted} covers {covered.subnet.network_address}: {covered.why}"
            matters = "containers would not reach what is there"
            findings.append(warning("addresses.peers", seen, matters=matters, host=host.name))
    return findings


def _overlaps(fleet: Fleet, host: HostFacts) -> list[Finding]:
    wanted = fleet.network.subnet
    # A wide route through a router may lead anywhere: to a company's whole 10.0.0.0/8, or into a VPN that
    # takes all traffic in two halves.
    findings = []
    routed = {route.destination for route in host.interfaces.routes}
    by_policy = (route for route in host.policy_routes if route.destination not in routed)
    for route in (*host.interfaces.routes, *by_policy):
        if route.destination.prefixlen > 1 and route.destination.overlaps(wanted):
            wide = route.gateway and route.destination.prefixlen < wanted.prefixlen
            # A rule may keep the containers' packets from another table anyway.
            beyond = wide or route.destination not in routed
            findings.append(
                (warning if beyond else error)(
                    "addresses.routes",
                    f"the subnet {wanted} overlaps the route to {route.destination} on {route.interface}",
                    matters="containers would not reach what is there" if beyond else "",
                    host=host.name,
                )
            )
    networks = host.engine.networks if isinstance(host.engine, Engine) else ()
    for network in networks:
        for text in network.subnets:
            subnet = _ipv4(text)
            is_ours = network.name == fleet.network.name
            if subnet and not is_ours and subnet not in routed and subnet.overlaps(wanted):
                findings.append(
                    error(
                        "addresses.networks",
                        f"the subnet {wanted} overlaps {subnet} of the docker network {network.name}",
                        host=host.name,
                    )
                )
    return findings


def _ipv4(text: str) -> IPv4Network | None:
    try:
        return IPv4Network(text, strict=False)
    except ValueError:
        return None
