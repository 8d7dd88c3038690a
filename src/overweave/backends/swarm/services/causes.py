"""Why paths to a service are red: what kernels, firewalls and the ingress network explain."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import ip_address

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE
from overweave.checks.preflight import firewall, firewall_tunnel
from overweave.core.findings import Severity
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.machine import gather_machine
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.swarm.balancer import HAS_IPVS, MISSING_IPVS_HINT, select_hosts_needing_ipvs
from overweave.remote.firewall.evaluate import PacketDrop, find_packet_drops
from overweave.remote.firewall.remedy import describe_rule, format_allow_command
from overweave.remote.firewall.rules import Packet, Table

from .site import SwarmSite

NO_INGRESS_HINT = (
    "the swarm has no ingress network, which the routing mesh needs: run `docker network create "
    "--driver overlay --ingress ingress` on a manager; --publish mode=host works without it"
)
MESH_MTU_HINT = (
    "small packets pass the routing mesh and large ones don't: run `overweave preflight` to measure the MTU "
    "between the hosts; the ingress network assumes 1500 unless it was created with "
    "--opt com.docker.network.driver.mtu"
)
CHECK_OVERLAY_HINT = (
    "run `overweave validate-overlay` to test the network below the services, and `overweave preflight` to "
    "find firewall "
    "rules that drop a port"
)


@frozen
class PublishedHostPort:
    """A TCP port that a service publishes on a host.

    ``target`` is the container port behind it; 0 for a port of the routing mesh, which is forwarded under the
    same number.
    """

    port: int
    target: int = 0
    bridge: str = GATEWAY_BRIDGE


def format_no_ipvs_hint(hosts: Iterable[str]) -> str:
    return (
        f"the kernel of {', '.join(hosts)} has no IPVS, which virtual addresses and the routing mesh need: "
        f"{MISSING_IPVS_HINT}"
    )


def find_hosts_without_ipvs(session: Session, site: SwarmSite) -> tuple[str, ...]:
    """Return the hosts whose kernel lacks the IPVS that their engine needs."""
    hosts = select_hosts_needing_ipvs(site.facts, session.hosts)
    has_ipvs = session.each(hosts, lambda n: ask_all(session.hosts[n], HAS_IPVS)[HAS_IPVS])
    return tuple(name for name in hosts if has_ipvs.values.get(name) is False)


def describe_blocking_rules(
    session: Session,
    site: SwarmSite,
    ports: Mapping[str, Collection[PublishedHostPort]],
    no_mesh: Collection[str],
) -> tuple[str, ...]:
    """Return a message, with a fix, for each firewall rule that blocks overlay traffic or the service
    ``ports`` that each host publishes.

    Routing mesh ports are ignored on the hosts ``no_mesh``: these lack IPVS, so Docker never opens such
    ports there.
    """
    ports = {
        host: [p for p in host_ports if p.target or host not in no_mesh] for host, host_ports in ports.items()
    }
    chosen, _ = choose_advertise_addresses(site.facts)
    machines = session.each(
        chosen, lambda name: gather_machine(session.hosts[name], site.facts.hosts[name], clock=session.clock)
    ).values
    facts = replace(site.facts, machines=machines)
    overlay_findings = (*firewall_tunnel.check_tunnel_firewall(facts), *firewall.check_firewall_rules(facts))
    problems = [
        (finding.host, finding.seen, finding.fix)
        for finding in overlay_findings
        if finding.severity is Severity.ERROR
    ]
    for host, machine in machines.items():
        host_address = firewall.find_interface_address(facts.hosts[host], chosen[host].address)
        by_rule: dict[str, tuple[PacketDrop, list[Packet]]] = {}
        for drop, packet in _find_dropped_calls(site, host, machine.firewall, chosen[host].interface, ports):
            by_rule.setdefault(describe_rule(drop), (drop, []))[1].append(packet)
        for rule, (drop, packets) in by_rule.items():
            port_list = ", ".join(dict.fromkeys(f"{p.protocol} {p.port}" for p in packets))
            fix = format_allow_command(drop, packets, local_address=host_address, firewall=machine.firewall)
            problems.append((host, f"{rule} {'drops' if drop.certain else 'may drop'} {port_list}", fix))
    return tuple(f"on {host}, {message}: `{fix}` on {host}" for host, message, fix in problems)


def _find_dropped_calls(
    site: SwarmSite,
    host: str,
    rules: Firewall,
    interface: str,
    ports: Mapping[str, Collection[PublishedHostPort]],
) -> Iterator[tuple[PacketDrop, Packet]]:
    """Yield each rule of the host's firewall that drops a connection to a published service port, inbound or
    outbound, with the packet."""
    local_address = ip_address(site.addresses[host])
    for peer in (name for name in site.addresses if name != host):
        peer_address = ip_address(site.address(peer, caller=host))
        for port in ports.get(peer, ()):
            call = Packet("tcp", local_address, peer_address, port.port, interface, outgoing=True)
            yield from ((drop, call) for drop in find_packet_drops(rules.tables, call) if drop.certain)
        for port in ports.get(host, ()):
            yield from _find_inbound_drops(
                rules.tables, Packet("tcp", peer_address, local_address, port.port, interface), port
            )


def _find_inbound_drops(
    tables: Sequence[Table], packet: Packet, published: PublishedHostPort
) -> Iterator[tuple[PacketDrop, Packet]]:
    """Yield each drop of a packet to a published port, with the packet as the rule sees it.

    The engine rewrites the destination and forwards the packet to a bridge, so it meets the rules for
    forwarded packets, not those for the host's own ports.
    """
    yield from (
        (drop, packet)
        for drop in find_packet_drops(tables, packet)
        if drop.certain and drop.chain.hook != "input"
    )
    unknown = type(packet.destination)(0)
    forwarded = replace(
        packet,
        destination=unknown,
        port=published.target or published.port,
        forwarded_to=published.bridge,
        dnat=True,
    )
    for drop in find_packet_drops(tables, forwarded):
        # Docker's manual has users match the first port with --ctorigdstport, which is not judged.
        if drop.certain or (drop.rule and str(packet.port) in drop.rule.text.split()):
            yield drop, forwarded
