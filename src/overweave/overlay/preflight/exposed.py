"""Can hosts that are not in the fleet reach the overlay's ports?"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, collapse_addresses

from overweave.core.findings import Finding, warning
from overweave.overlay.addresses import Advertise, addresses
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.firewall.judge import drops
from overweave.remote.firewall.rules import Packet
from overweave.remote.steps import some

from .needed_ports import needs, of_vxlan

STRANGER = IPv4Address("198.51.100.1")
"""An address on the Internet that no host has."""
MATTERS = "whoever sends VXLAN there can put packets into the overlay (GHSA-vwm3-crmr-xfxw)"
LISTED = 16
"""How many addresses a rule may list."""


def ports(facts: FleetFacts) -> list[Finding]:
    """One finding for the whole fleet.

    Only hosts with a public address of their own are looked at. Nobody can tell who else uses a private
    network, or what a cloud lets through to an address that it translates.
    """
    if facts.fleet.tunnel:
        return _open_beside_tunnel(facts)
    advertise, _ = addresses(facts)
    exposed = {
        name: found for name in facts.machines if (found := sorted(set(_exposed(facts, name, advertise))))
    }
    if not exposed:
        return []
    ports_of_all = sorted({port for found in exposed.values() for port in found})
    return [
        warning(
            "firewall.exposed",
            f"{', '.join(map(str, ports_of_all))} can be reached from the Internet on " + some(exposed),
            matters=MATTERS,
            fix=f"on every host: {_rules(facts, ports_of_all)}",
        )
    ]


def _open_beside_tunnel(facts: FleetFacts) -> list[Finding]:
    """A deployment closes them, so somebody has opened them since."""
    tunnels = {name: facts.hosts[name].tunnel for name in facts.fleet.names}
    names = [name for name, tunnel in tunnels.items() if tunnel.running and not tunnel.closed]
    seen = f"the overlay's ports are open outside of the tunnel on {some(names)}"
    fix = "`fab deploy-overlay` closes them"
    return [warning("firewall.exposed", seen, matters=MATTERS, fix=fix)] if names else []


def _exposed(facts: FleetFacts, name: str, advertise: Mapping[str, Advertise]) -> Iterator[Port]:
    """Ports of a host that the rules certainly leave open at one of its public addresses."""
    fleet, firewall = facts.fleet, facts.machines[name].firewall
    if firewall.problem:
        return
    carries = name in (*fleet.servers, *fleet.managers)
    of_programs = [need.port for need in needs(fleet) if need.reached and (need.everywhere or carries)]
    for interface in facts.hosts[name].interfaces.all:
        for address in interface.addresses:
            if interface.is_dockers or not address.ip.is_global:
                continue
            # The kernel receives VXLAN at all addresses, the programs only at the advertised one.
            advertised = name in advertise and advertise[name].address == str(address.ip)
            for port in (of_vxlan(facts), *(of_programs if advertised else ())):
                packet = Packet(port.protocol, STRANGER, address.ip, port.number, interface.name)
                if not any(drops(firewall.tables, packet)):
                    yield port


def _rules(facts: FleetFacts, open_ports: Sequence[Port]) -> str:
    """Commands that let only the fleet in, beside any firewall: what one table drops, no other accepts."""
    advertise, _ = addresses(facts)
    networks = collapse_addresses(IPv4Network(own.address) for own in advertise.values())
    fleet = [str(n.network_address) if n.prefixlen == 32 else str(n) for n in networks]
    if len(fleet) > LISTED:
        return "accept these ports only from the fleet's addresses, and drop them from all others"
    by_protocol: Mapping[str, list[str]] = {
        protocol: [str(port.number) for port in open_ports if port.protocol == protocol]
        for protocol in dict.fromkeys(port.protocol for port in open_ports)
    }
    commands = []
    for protocol, numbers in by_protocol.items():
        packets = f"-p {protocol} -m multiport --dports {','.join(numbers)}"
        commands += [
            f"iptables -I INPUT ! -i lo {packets} -j DROP",
            f"iptables -I INPUT -s {','.join(fleet)} {packets} -j ACCEPT",
        ]
    return f"`{' && '.join(commands)}`, and save the rules"
