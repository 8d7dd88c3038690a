"""Can hosts that are not in the fleet reach the overlay's ports?"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Address

from overweave.core.findings import Finding, warning
from overweave.overlay.addresses import Advertise, addresses
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.parsing import ipv4
from overweave.remote.firewall.evaluate import drops
from overweave.remote.firewall.remedy import STRANGERS, listed, restrict_ports
from overweave.remote.firewall.rules import Packet
from overweave.remote.steps import some

from .needed_ports import Need, needs_by_host, vxlan_udp_ports

MATTERS = "whoever sends VXLAN there can put packets into the overlay (GHSA-vwm3-crmr-xfxw)"
IN_WORDS = "accept these ports only from the fleet's addresses, and drop them from all others"
LISTED = 16
"""How many addresses a rule may list."""


def ports(facts: FleetFacts) -> Iterator[Finding]:
    """One finding for the whole fleet.

    Only hosts with a public address of their own are checked. Nobody can tell who else uses a private
    network, or what a cloud lets through to an address that it translates.
    """
    if facts.fleet.tunnel:
        yield from _open_beside_tunnel(facts)
        return
    control, needs = backend_of(facts.fleet).control_addresses(facts), needs_by_host(facts)
    of_hosts = {name: set(_exposed(facts, name, control, needs[name])) for name in facts.machines}
    exposed = {name: found for name, found in of_hosts.items() if found}
    if not exposed:
        return
    ports_of_all = sorted({port for found in exposed.values() for port in found})
    yield warning(
        "firewall.exposed",
        f"{', '.join(map(str, ports_of_all))} can be reached from the Internet on " + some(exposed),
        matters=MATTERS,
        fix=_fix(facts, ports_of_all, exposed),
    )


def _open_beside_tunnel(facts: FleetFacts) -> Iterator[Finding]:
    """A deployment closes them, so somebody has opened them since."""
    tunnels = {name: facts.hosts[name].tunnel for name in facts.fleet.names}
    names = [name for name, tunnel in tunnels.items() if tunnel.running and not tunnel.closed]
    seen = f"the overlay's ports are open outside of the tunnel on {some(names)}"
    fix = "`fab deploy-overlay` closes them"
    if names:
        yield warning("firewall.exposed", seen, matters=MATTERS, fix=fix)


def _exposed(
    facts: FleetFacts, name: str, advertise: Mapping[str, Advertise], needs: Sequence[Need]
) -> Iterator[Port]:
    """Ports of a host that the rules certainly leave open at one of its public addresses."""
    firewall = facts.machines[name].firewall
    if firewall.problem:
        return
    of_programs = [need.port for need in needs if need.reached]
    for interface in facts.hosts[name].interfaces.all:
        for address in interface.addresses:
            if interface.is_dockers or not address.ip.is_global:
                continue
            # The kernel receives VXLAN at all addresses, the programs only at the advertised one.
            advertised = name in advertise and advertise[name].address == str(address.ip)
            for port in (*vxlan_udp_ports(facts), *(of_programs if advertised else ())):
                packet = Packet(port.protocol, STRANGERS["ip"], address.ip, port.number, interface.name)
                if not any(drops(firewall.tables, packet)):
                    yield port


def _fix(facts: FleetFacts, open_ports: Sequence[Port], hosts: Iterable[str]) -> str:
    """The commands that let only the fleet in, each with the hosts whose firewall it fits."""
    planes = (addresses(facts)[0], backend_of(facts.fleet).control_addresses(facts))
    own = [a.address for plane in planes for a in plane.values()]
    others = [node.address for node in facts.swarm.nodes.values()] if facts.swarm else []
    fleet = listed([IPv4Address(address) for address in (*own, *others) if ipv4(address)])
    ports = [(port.protocol, port.number) for port in open_ports]
    by_fix: dict[str, list[str]] = {}
    for name in hosts:
        command = (
            restrict_ports(facts.machines[name].firewall, ports, fleet) if 0 < len(fleet) <= LISTED else ""
        )
        by_fix.setdefault(f"`{command}`" if command else IN_WORDS, []).append(name)
    return "; ".join(
        f"on {'every host' if len(names) == len(facts.fleet.names) else ', '.join(names)}: {fix}"
        for fix, names in by_fix.items()
    )
