"""Can hosts that are not in the fleet reach the overlay's ports?"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Address

from overweave.core.findings import Finding, warning
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.interface.ports import RequiredPort
from overweave.network.required_ports import list_required_ports_by_host, list_vxlan_udp_ports
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.firewall.evaluate import find_packet_drops
from overweave.remote.firewall.remedy import OUTSIDE_ADDRESSES, format_restrict_command, summarize_addresses
from overweave.remote.firewall.rules import Packet
from overweave.remote.steps import abbreviate_names

EXPOSURE_IMPACT = "whoever sends VXLAN there can put packets into the overlay (GHSA-vwm3-crmr-xfxw)"
GENERIC_FIX = "accept these ports only from the fleet's addresses, and drop them from all others"
MAX_LISTED_ADDRESSES = 16
"""How many addresses a rule may list."""


def check_exposed_ports(facts: FleetFacts) -> Iterator[Finding]:
    """Warn, in one finding for the whole fleet, of overlay ports that are open to the Internet or outside the
    tunnel.

    Without a tunnel, only hosts that can't have the guard, and have a public address of their own, are
    checked. Nobody can tell who else uses a private network, or what a cloud lets through to an address that
    it translates.
    """
    if facts.fleet.tunnel:
        yield from _check_ports_outside_tunnel(facts)
        return
    control, needs = backend_of(facts.fleet).control_addresses(facts), list_required_ports_by_host(facts)
    ports_by_host = {
        name: set(_find_exposed_ports(facts, name, control, needs[name]))
        for name in facts.machines
        if facts.hosts[name].guard.is_open
    }
    exposed = {name: host_ports for name, host_ports in ports_by_host.items() if host_ports}
    if not exposed:
        return
    all_ports = sorted({port for host_ports in exposed.values() for port in host_ports})
    yield warning(
        "firewall.exposed",
        f"{', '.join(map(str, all_ports))} can be reached from the Internet on " + abbreviate_names(exposed),
        matters=EXPOSURE_IMPACT,
        fix=_format_restrict_ports_fix(facts, all_ports, exposed),
    )


def _check_ports_outside_tunnel(facts: FleetFacts) -> Iterator[Finding]:
    """Warn if the overlay's ports are open outside the tunnel. A deployment closes them, so somebody has
    opened them since."""
    tunnels = {name: facts.hosts[name].tunnel for name in facts.fleet.names}
    names = [name for name, tunnel in tunnels.items() if tunnel.running and not tunnel.closed]
    seen = f"the overlay's ports are open outside of the tunnel on {abbreviate_names(names)}"
    fix = "`overweave deploy-overlay` closes them"
    if names:
        yield warning("firewall.exposed", seen, matters=EXPOSURE_IMPACT, fix=fix)


def _find_exposed_ports(
    facts: FleetFacts, name: str, advertise: Mapping[str, Advertise], needs: Sequence[RequiredPort]
) -> Iterator[Port]:
    """Yield the ports that a host's firewall certainly leaves open at one of its public addresses."""
    firewall = facts.machines[name].firewall
    if firewall.problem:
        return
    program_ports = [need.port for need in needs if need.reached]
    for interface in facts.hosts[name].interfaces.all:
        for address in interface.addresses:
            if interface.is_dockers or not address.ip.is_global:
                continue
            # The kernel receives VXLAN at all addresses, the programs only at the advertised one.
            advertised = name in advertise and advertise[name].address == str(address.ip)
            for port in (*list_vxlan_udp_ports(facts), *(program_ports if advertised else ())):
                packet = Packet(
                    port.protocol, OUTSIDE_ADDRESSES["ip"], address.ip, port.number, interface.name
                )
                if not any(find_packet_drops(firewall.tables, packet)):
                    yield port


def _format_restrict_ports_fix(facts: FleetFacts, open_ports: Sequence[Port], hosts: Iterable[str]) -> str:
    """Return the commands that restrict the ports to the fleet, each with the hosts whose firewall it
    fits."""
    planes = (choose_advertise_addresses(facts)[0], backend_of(facts.fleet).control_addresses(facts))
    host_addresses = [a.address for plane in planes for a in plane.values()]
    node_addresses = [node.address for node in facts.swarm.nodes.values()] if facts.swarm else []
    allowed_sources = summarize_addresses(
        [IPv4Address(address) for address in (*host_addresses, *node_addresses) if normalize_ipv4(address)]
    )
    ports = [(port.protocol, port.number) for port in open_ports]
    by_fix: dict[str, list[str]] = {}
    for name in hosts:
        command = (
            format_restrict_command(facts.machines[name].firewall, ports, allowed_sources)
            if 0 < len(allowed_sources) <= MAX_LISTED_ADDRESSES
            else ""
        )
        by_fix.setdefault(f"`{command}`" if command else GENERIC_FIX, []).append(name)
    return "; ".join(
        f"on {'every host' if len(names) == len(facts.fleet.names) else ', '.join(names)}: {fix}"
        for fix, names in by_fix.items()
    )
