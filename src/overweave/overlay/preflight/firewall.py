"""Would a host's packet filter drop packets that an overlay needs?"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import reduce
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from operator import or_

from overweave.core.findings import Finding, Outage, Severity, note, warning
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.core.model import Fleet
from overweave.overlay.addresses import Advertise, addresses
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.layers import OF_RULES
from overweave.overlay.monitor import peer_addresses
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.tunnel import INTERFACE
from overweave.remote.firewall.evaluate import Dropped, address_ranges, drops, samples
from overweave.remote.firewall.remedy import describe_rule, remedy, with_comment
from overweave.remote.firewall.rules import Address, Packet, RuleAction, Tool

from .engine import writes_no_rules
from .firewall_relay import Samples, relays
from .firewall_tunnel import tunnel_port as tunnel_port
from .needed_ports import needs, needs_by_host, peer_need, vxlan_udp_port, vxlan_udp_ports

MANY = 10
"""The most findings about rules for one host, which may drop everything in a thousand ways."""


def with_option(problems: Iterable[Finding], facts: FleetFacts) -> list[Finding]:
    """With `--open-firewall`, the findings but for those that it will end. Else their commands name it."""
    if facts.fleet.open_firewall:
        from overweave.overlay.firewall.findings import once_opened

        return once_opened(problems, facts)
    return [
        replace(finding, fix=with_comment(finding.fix, "or use --open-firewall"))
        if finding.check in OF_RULES and finding.severity is Severity.ERROR
        else finding
        for finding in problems
    ]


def rules(facts: FleetFacts) -> list[Finding]:
    """An error for each rule that certainly drops a needed packet, a note for each that may drop one."""
    dropping = (_as_finding(facts, verdict) for verdict in _judge_rules(facts))
    by_host = grouped((finding.host, finding) for finding in (*dropping, *relays(facts)))
    for name, machine in facts.machines.items():
        if machine.firewall.problem:
            findings = by_host.setdefault(name, [])
            findings[MANY:] = [
                note("firewall.rules", f"not all rules could be read: {machine.firewall.problem}", host=name)
            ]
    return [finding for findings in by_host.values() for finding in findings[: MANY + 1]]


def explained(facts: FleetFacts) -> frozenset[tuple[str, str, Port]]:
    """Sender, receiver and port of all packets that a rule certainly drops. The finding about the rule covers
    them, so measurements of them need no finding of their own."""
    return frozenset(
        (*((verdict.host, peer) if verdict.outgoing else (peer, verdict.host)), _port_of(packet))
        for verdict in _judge_rules(facts)
        if verdict.certain
        for packet, peer in verdict.packets.items()
    )


@frozen
class _Verdict:
    """What a rule of a host drops, or may drop. ``packets`` has the host at the other end of each."""

    host: str
    dropped: Dropped
    packets: Mapping[Packet, str]
    certain: bool
    outgoing: bool
    own: IPv4Interface | IPv6Interface


@frozen
class _Plane:
    """The hosts' addresses, the ``routers`` at which others know some of them, and their vital ports."""

    advertise: Mapping[str, Advertise]
    routers: Mapping[str, str]
    ports: Mapping[str, list[Port]]

    def seen_as(self, name: str) -> Address:
        return ip_address(self.routers.get(name, self.advertise[name].address))


def _planes(facts: FleetFacts) -> list[_Plane]:
    """The overlay's, with the monitors' port. At the same addresses, one rule gets one finding."""
    first, *others = _planes_of_overlay(facts)
    if not (need := peer_need(facts)):
        return [first, *others]
    own = peer_addresses(facts)
    if all(name in own and own[name].address == at.address for name, at in first.advertise.items()):
        return [replace(first, ports={n: [*ports, need.port] for n, ports in first.ports.items()}), *others]
    return [first, *others, _Plane(own, {}, {name: [need.port] for name in own})]


def _planes_of_overlay(facts: FleetFacts) -> list[_Plane]:
    """Two if VXLAN has addresses of its own."""
    backend = backend_of(facts.fleet)
    data = (addresses(facts)[0], backend.routers(facts))
    control = (backend.control_addresses(facts), backend.routers(facts, control=True))
    frames = vxlan_udp_ports(facts)
    vital = {name: [n.port for n in its if n.vital] for name, its in needs_by_host(facts).items()}
    if data == control:
        return [_Plane(*data, {name: [*frames, *ports] for name, ports in vital.items()})]
    return [_Plane(*data, {name: [*frames] for name in vital}), _Plane(*control, vital)]


def _judge_rules(facts: FleetFacts) -> Iterator[_Verdict]:
    return (verdict for plane in _planes(facts) for verdict in _judge_plane(facts, plane))


def _judge_plane(facts: FleetFacts, plane: _Plane) -> Iterator[_Verdict]:
    fleet, frames, edges = facts.fleet, vxlan_udp_port(facts), Samples(plane.advertise)
    for name, machine in facts.machines.items():
        if name not in plane.advertise:
            continue
        own = own_address(facts.hosts[name], plane.advertise[name].address)
        tables = machine.firewall.tables
        near = {plane.seen_as(other): other for other in edges.peers(name, address_ranges(tables))}
        few = {*(near[address] for address in samples(tables, near)), *fleet.control_plane, *plane.routers}
        for outgoing in (False, True):
            tried = _needed(fleet, name, few, plane, outgoing=outgoing)
            if not any(any(drops(tables, packet)) for packet, _ in tried):
                continue
            by_rule: dict[tuple[object, ...], tuple[Dropped, dict[Packet, str]]] = {}
            for packet, peer in _needed(fleet, name, fleet.names, plane, outgoing=outgoing):
                for dropped in drops(tables, packet):
                    table = dropped.table
                    text = dropped.rule.text if dropped.rule else ""
                    key = (table.tool, table.family, table.name, dropped.chain.name, text, dropped.certain)
                    by_rule.setdefault(key, (dropped, {}))[1][packet] = peer
            for dropped, packets in by_rule.values():
                # If such a packet arrived, no rule drops it: the rule was misunderstood.
                lost = {
                    packet: peer
                    for packet, peer in packets.items()
                    if not _arrived(facts, (name, peer) if outgoing else (peer, name), packet, frames)
                }
                yield _Verdict(name, dropped, lost or packets, dropped.certain and bool(lost), outgoing, own)


def _as_finding(facts: FleetFacts, verdict: _Verdict) -> Finding:
    frames, peers = vxlan_udp_port(facts), tuple(dict.fromkeys(verdict.packets.values()))
    firewall = facts.machines[verdict.host].firewall
    need = peer_need(facts)
    of_overlay = [packet for packet in verdict.packets if not need or _port_of(packet) != need.port]
    planes = (Outage.DATA if _port_of(p) == frames else Outage.CONTROL for p in of_overlay)
    ports = ", ".join(dict.fromkeys(f"{p.protocol} {p.port}" for p in verdict.packets))
    return Finding(
        "firewall.output" if verdict.outgoing else "firewall.input",
        Severity.ERROR if verdict.certain else Severity.NOTE,
        f"{describe_rule(verdict.dropped)} {'drops' if verdict.certain else 'may drop'} {ports} "
        f"{'to' if verdict.outgoing else 'from'} {', '.join(peers)}",
        need.matters if need and not of_overlay else _matters(facts, of_overlay, frames),
        remedy(verdict.dropped, list(verdict.packets), own=verdict.own, firewall=firewall),
        verdict.host,
        others=peers,
        breaks=reduce(or_, planes, Outage(0)),
    )


def _arrived(facts: FleetFacts, direction: tuple[str, str], packet: Packet, frames: Port) -> bool:
    path = facts.pairs.paths.get(direction) if facts.pairs else None
    return bool(path and path.passes(_port_of(packet), frames))


def _port_of(packet: Packet) -> Port:
    return Port(packet.protocol, packet.port)


def own_address(host: HostFacts, address: str) -> IPv4Interface | IPv6Interface:
    owned = (a for i in host.interfaces.all for a in i.of_family(address) if str(a.ip) == address)
    return next(owned, ip_interface(address))


def _needed(
    fleet: Fleet, name: str, others: Iterable[str], plane: _Plane, *, outgoing: bool
) -> Iterator[tuple[Packet, str]]:
    """The first packet of each connection between a host and the others, with the other host."""
    own = ip_address(plane.advertise[name].address)
    # Also where a host keeps its own address in the tunnel.
    interface = INTERFACE if fleet.tunnel else plane.advertise[name].interface
    for other in others:
        if other == name or other not in plane.advertise:
            continue
        peer = plane.seen_as(other)
        for port in plane.ports[other if outgoing else name] if peer.version == own.version else ():
            ends = (own, peer) if outgoing else (peer, own)
            yield Packet(port.protocol, *ends, port.number, interface, outgoing), other


def _matters(facts: FleetFacts, packets: Iterable[Packet], frames: Port) -> str:
    ports = {_port_of(p) for p in packets}
    if frames in ports:
        return "names would resolve and nothing would answer (moby/moby#29979, moby/moby#33416)"
    return backend_of(facts.fleet).data_path.explain_blocked_ports(ports, needs(facts))


def flavours(facts: FleetFacts) -> Iterator[Finding]:
    for name, machine in facts.machines.items():
        tools = {t.tool for t in machine.firewall.tables if t.family == "ip" and t.rules} - {Tool.NFT}
        if len(tools) > 1:
            plain = machine.firewall.tool
            other = next(tool for tool in tools if tool is not plain)
            yield warning(
                "firewall.flavours",
                f"both iptables-nft and iptables-legacy have rules; `iptables` is {plain or 'none'}",
                matters="neither shows the rules of the other, and a packet must pass both "
                "(firewalld/firewalld#503)",
                fix=f"see `{other}-save`; move what is needed, then flush it with `{other} -F`",
                host=name,
            )


def engine_chains(facts: FleetFacts) -> Iterator[Finding]:
    """An engine writes its rules when it starts. A firewall that starts or reloads later may remove them."""
    for name, machine in facts.machines.items():
        host, tables = facts.hosts[name], machine.firewall.tables
        filters = (t for t in tables if (t.family, t.name) == ("ip", "filter") and t.tool is not Tool.NFT)
        forward = [table.chains["FORWARD"] for table in filters if "FORWARD" in table.chains]
        in_iptables = any(rule.target.startswith("DOCKER") for chain in forward for rule in chain.rules)
        in_nftables = any("docker" in table.name for table in tables)
        if not host.running or in_iptables or in_nftables or machine.firewall.problem:
            continue
        if writes_no_rules(host):
            if any(chain.policy == RuleAction.DROP for chain in forward):
                yield warning(
                    "firewall.forward",
                    "the engine leaves iptables alone, and the policy of FORWARD is DROP",
                    matters="published ports and egress from containers are dead (moby/moby#33416)",
                    fix="accept packets of docker0 and docker_gwbridge in FORWARD, or remove `iptables` "
                    "= false from the engine's settings",
                    host=name,
                )
        elif machine.firewall.tool is not None:
            yield warning(
                "firewall.engine-chains",
                "the engine's chains are gone from iptables",
                matters="containers on the engine's bridges lose their egress, and published ports depend "
                "on docker-proxy (moby/moby#50443, firewalld/firewalld#503)",
                fix="`systemctl restart docker`",
                host=name,
            )
