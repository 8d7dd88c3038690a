"""Would a host's packet filter drop packets that an overlay needs?"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import reduce
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from operator import or_

from overweave.agent.model.docker_insides import BRIDGES_TABLE, CHAIN_PREFIX, DEFAULT_BRIDGE
from overweave.core.findings import Finding, Outage, Severity, error, note, warning
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import Fleet
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.layers import DROP_RULE_CHECKS
from overweave.network.engines.restarts import RESTART_BY_HAND
from overweave.network.required_ports import (
    get_monitor_peer_port,
    get_vxlan_udp_port,
    list_required_ports,
    list_required_ports_by_host,
    list_vxlan_udp_ports,
)
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.units.monitor import resolve_peer_addresses, soften_if_optional
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.firewall.evaluate import (
    PacketDrop,
    find_packet_drops,
    list_address_ranges,
    pick_sample_addresses,
)
from overweave.remote.firewall.remedy import append_shell_comment, describe_rule, format_allow_command
from overweave.remote.firewall.rules import Address, Packet, RuleAction, Table, Tool

from .engine import is_iptables_disabled
from .firewall_relay import PeerSampler, check_relay_firewalls

ENGINE_CHAINS_CHECK = "firewall.engine-chains"
MAX_FINDINGS_PER_HOST = 10
"""The limit on findings about the rules of one host, which may drop everything in a thousand ways."""


def apply_open_firewall_option(problems: Iterable[Finding], facts: FleetFacts) -> list[Finding]:
    """Drop the findings that `--open-firewall` will resolve if it is given; otherwise suggest it in their
    fixes."""
    if facts.fleet.open_firewall:
        from overweave.network.firewall.findings import replace_fixable_findings

        return replace_fixable_findings(problems, facts)
    return [
        replace(finding, fix=append_shell_comment(finding.fix, "or use --open-firewall"))
        if finding.check in DROP_RULE_CHECKS and finding.severity is not Severity.NOTE
        else finding
        for finding in problems
    ]


def check_firewall_rules(facts: FleetFacts) -> list[Finding]:
    """Report an error for each rule that certainly drops a needed packet, and a note for each that may drop
    one."""
    dropping = (_make_rule_finding(facts, verdict) for verdict in _find_dropping_rules(facts))
    by_host = group_by_key((finding.host, finding) for finding in (*dropping, *check_relay_firewalls(facts)))
    for name, machine in facts.machines.items():
        if machine.firewall.problem:
            findings = by_host.setdefault(name, [])
            findings[MAX_FINDINGS_PER_HOST:] = [
                note("firewall.rules", f"not all rules could be read: {machine.firewall.problem}", host=name)
            ]
    return [finding for findings in by_host.values() for finding in findings[: MAX_FINDINGS_PER_HOST + 1]]


def find_flows_dropped_by_rules(facts: FleetFacts) -> frozenset[tuple[str, str, Port]]:
    """Return the sender, receiver and port of every packet that a firewall rule certainly drops.

    The finding about the rule covers them, so their failed measurements need no finding of their own.
    """
    return frozenset(
        (*((verdict.host, peer) if verdict.outgoing else (peer, verdict.host)), _get_packet_port(packet))
        for verdict in _find_dropping_rules(facts)
        if verdict.certain
        for packet, peer in verdict.packets.items()
    )


@frozen
class _RuleDrops:
    """The needed packets that one firewall rule of a host drops, or may drop.

    - ``dropped``: the table, chain and rule that drop them.
    - ``packets``: each packet, mapped to the host at its other end.
    - ``certain``: false if the packets may also pass.
    - ``outgoing``: whether this host sends the packets, rather than receives them.
    - ``own``: this host's address.
    """

    host: str
    dropped: PacketDrop
    packets: Mapping[Packet, str]
    certain: bool
    outgoing: bool
    own: IPv4Interface | IPv6Interface


@frozen
class _TrafficPlane:
    """The addresses and required ports of all hosts for one kind of traffic: data, control or monitoring.

    ``routers`` has the NAT addresses by which the others know some of the hosts.
    """

    advertise: Mapping[str, Advertise]
    routers: Mapping[str, str]
    ports: Mapping[str, list[Port]]

    def seen_as(self, name: str) -> Address:
        """Return the address at which the others see a host: its NAT router's, or else its own."""
        return ip_address(self.routers.get(name, self.advertise[name].address))


def _list_traffic_planes(facts: FleetFacts) -> list[_TrafficPlane]:
    """List the hosts' addresses and required ports for each kind of traffic: data, control and monitoring.

    If the monitors use the data addresses, their port joins the first entry, so that one firewall rule gets
    one finding.
    """
    first, *others = _list_overlay_planes(facts)
    if not (need := get_monitor_peer_port(facts)):
        return [first, *others]
    monitor_addresses = resolve_peer_addresses(facts)
    if all(
        name in monitor_addresses and monitor_addresses[name].address == advertised.address
        for name, advertised in first.advertise.items()
    ):
        return [replace(first, ports={n: [*ports, need.port] for n, ports in first.ports.items()}), *others]
    return [
        first,
        *others,
        _TrafficPlane(monitor_addresses, {}, {name: [need.port] for name in monitor_addresses}),
    ]


def _list_overlay_planes(facts: FleetFacts) -> list[_TrafficPlane]:
    """List the hosts' addresses and required ports for the overlay's traffic: one entry if VXLAN and
    control traffic use the same addresses, else one for each."""
    backend = backend_of(facts.fleet)
    data = (choose_advertise_addresses(facts)[0], backend.routers(facts))
    control = (backend.control_addresses(facts), backend.routers(facts, control=True))
    vxlan_ports = list_vxlan_udp_ports(facts)
    vital = {
        name: [n.port for n in host_needs if n.vital]
        for name, host_needs in list_required_ports_by_host(facts).items()
    }
    if data == control:
        return [_TrafficPlane(*data, {name: [*vxlan_ports, *ports] for name, ports in vital.items()})]
    return [_TrafficPlane(*data, {name: [*vxlan_ports] for name in vital}), _TrafficPlane(*control, vital)]


def _find_dropping_rules(facts: FleetFacts) -> Iterator[_RuleDrops]:
    """Yield each firewall rule on any host that drops, or may drop, packets that the network needs."""
    return (
        verdict
        for plane in _list_traffic_planes(facts)
        for verdict in _find_dropping_rules_in_plane(facts, plane)
    )


def _find_dropping_rules_in_plane(facts: FleetFacts, plane: _TrafficPlane) -> Iterator[_RuleDrops]:
    """Yield the firewall rules that drop, or may drop, needed packets of one kind of traffic: data, control
    or monitoring."""
    fleet, vxlan_port, sampler = facts.fleet, get_vxlan_udp_port(facts), PeerSampler(plane.advertise)
    for name, machine in facts.machines.items():
        if name not in plane.advertise:
            continue
        local_address = find_interface_address(facts.hosts[name], plane.advertise[name].address)
        tables = machine.firewall.tables
        peers_by_address = {
            plane.seen_as(other): other for other in sampler.pick_peers(name, list_address_ranges(tables))
        }
        sample_hosts = {
            *(peers_by_address[address] for address in pick_sample_addresses(tables, peers_by_address)),
            *fleet.control_plane,
            *plane.routers,
        }
        for outgoing in (False, True):
            sample_packets = _build_needed_packets(fleet, name, sample_hosts, plane, outgoing=outgoing)
            if not any(any(find_packet_drops(tables, packet)) for packet, _ in sample_packets):
                continue
            by_rule: dict[tuple[object, ...], tuple[PacketDrop, dict[Packet, str]]] = {}
            for packet, peer in _build_needed_packets(fleet, name, fleet.names, plane, outgoing=outgoing):
                for dropped in find_packet_drops(tables, packet):
                    table = dropped.table
                    text = dropped.rule.text if dropped.rule else ""
                    key = (table.tool, table.family, table.name, dropped.chain.name, text, dropped.certain)
                    by_rule.setdefault(key, (dropped, {}))[1][packet] = peer
            for dropped, packets in by_rule.values():
                # If such a packet arrived, no rule drops it: the rule was misunderstood.
                lost = {
                    packet: peer
                    for packet, peer in packets.items()
                    if not _has_packet_arrived(
                        facts, (name, peer) if outgoing else (peer, name), packet, vxlan_port
                    )
                }
                yield _RuleDrops(
                    name, dropped, lost or packets, dropped.certain and bool(lost), outgoing, local_address
                )


def _make_rule_finding(facts: FleetFacts, verdict: _RuleDrops) -> Finding:
    """Build the finding for a firewall rule that drops needed packets, with a command that allows them."""
    vxlan_port, peers = get_vxlan_udp_port(facts), tuple(dict.fromkeys(verdict.packets.values()))
    firewall = facts.machines[verdict.host].firewall
    need = get_monitor_peer_port(facts)
    overlay_packets = [
        packet for packet in verdict.packets if not need or _get_packet_port(packet) != need.port
    ]
    outages = (Outage.DATA if _get_packet_port(p) == vxlan_port else Outage.CONTROL for p in overlay_packets)
    ports = ", ".join(dict.fromkeys(f"{p.protocol} {p.port}" for p in verdict.packets))
    finding = Finding(
        "firewall.output" if verdict.outgoing else "firewall.input",
        Severity.ERROR if verdict.certain else Severity.NOTE,
        f"{describe_rule(verdict.dropped)} {'drops' if verdict.certain else 'may drop'} {ports} "
        f"{'to' if verdict.outgoing else 'from'} {', '.join(peers)}",
        need.matters
        if need and not overlay_packets
        else _describe_drop_impact(facts, overlay_packets, vxlan_port),
        format_allow_command(
            verdict.dropped, list(verdict.packets), local_address=verdict.own, firewall=firewall
        ),
        verdict.host,
        others=peers,
        breaks=reduce(or_, outages, Outage(0)),
    )
    return finding if overlay_packets else soften_if_optional(facts, finding)


def _has_packet_arrived(
    facts: FleetFacts, direction: tuple[str, str], packet: Packet, vxlan_port: Port
) -> bool:
    """Return whether the measurement between the hosts saw such a packet arrive."""
    path = facts.pairs.paths.get(direction) if facts.pairs else None
    return bool(path and path.passes(_get_packet_port(packet), vxlan_port))


def _get_packet_port(packet: Packet) -> Port:
    return Port(packet.protocol, packet.port)


def find_interface_address(host: HostFacts, address: str) -> IPv4Interface | IPv6Interface:
    """Return an address with the prefix length that it has on the host's interface, or as a single address if
    none has it."""
    owned = (a for i in host.interfaces.all for a in i.list_family_addresses(address) if str(a.ip) == address)
    return next(owned, ip_interface(address))


def _build_needed_packets(
    fleet: Fleet, name: str, others: Iterable[str], plane: _TrafficPlane, *, outgoing: bool
) -> Iterator[tuple[Packet, str]]:
    """Yield the first packet of each needed connection between a host and ``others``, with the other host's
    name."""
    local_address = ip_address(plane.advertise[name].address)
    # Also where a host keeps its own address in the tunnel.
    interface = INTERFACE if fleet.tunnel else plane.advertise[name].interface
    for other in others:
        if other == name or other not in plane.advertise:
            continue
        peer = plane.seen_as(other)
        for port in plane.ports[other if outgoing else name] if peer.version == local_address.version else ():
            ends = (local_address, peer) if outgoing else (peer, local_address)
            yield Packet(port.protocol, *ends, port.number, interface, outgoing), other


def _describe_drop_impact(facts: FleetFacts, packets: Iterable[Packet], vxlan_port: Port) -> str:
    """Say what breaks if a firewall drops these packets."""
    ports = {_get_packet_port(p) for p in packets}
    if vxlan_port in ports:
        return "names would resolve and nothing would answer (moby/moby#29979, moby/moby#33416)"
    return backend_of(facts.fleet).data_path.explain_blocked_ports(ports, list_required_ports(facts))


def check_mixed_iptables(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of hosts that have rules in both iptables-nft and iptables-legacy."""
    for name, machine in facts.machines.items():
        tools = {t.tool for t in machine.firewall.tables if t.family == "ip" and t.rules} - {Tool.NFT}
        if len(tools) > 1:
            default_tool = machine.firewall.tool
            other = next(tool for tool in tools if tool is not default_tool)
            yield warning(
                "firewall.flavours",
                f"both iptables-nft and iptables-legacy have rules; `iptables` is {default_tool or 'none'}",
                matters="neither shows the rules of the other, and a packet must pass both "
                "(firewalld/firewalld#503)",
                fix=f"see `{other}-save`; move what is needed, then flush it with `{other} -F`",
                host=name,
            )


def _is_unknown_to_firewalld(host: HostFacts, tables: Iterable[Table]) -> bool:
    """Return whether firewalld has no rule for the engine's default bridge, and so rejects its packets. An
    engine registers its bridges only if firewalld runs when the engine starts."""
    bridge = host.interfaces.named(DEFAULT_BRIDGE)
    if not (host.running and bridge and bridge.addresses) or is_iptables_disabled(host):
        return False
    own = [table for table in tables if table.name == "firewalld"]
    rules = (rule for table in own for chain in table.chains.values() for rule in chain.rules)
    if any(bridge.name in condition.names for rule in rules for condition in rule.conditions):
        return False
    address = bridge.addresses[0].ip
    packet = Packet("tcp", address + 1, address + 2, 443, bridge.name, forwarded_to=bridge.name)
    return any(dropped.certain for dropped in find_packet_drops(own, packet))


def find_missing_engine_rules(host: HostFacts, firewall: Firewall) -> Finding | None:
    """Return a finding if a host's firewall lacks the rules of its running engine, else None.

    An engine writes its rules when it starts. A firewall that starts or reloads later may remove them.
    """
    tables = firewall.tables
    if _is_unknown_to_firewalld(host, tables):
        return error(
            "firewall.forward",
            "firewalld started after the engine, and has the engine's bridges in no zone",
            matters="it rejects what their containers send (docker/compose#9284)",
            fix=RESTART_BY_HAND,
            host=host.name,
        )
    filters = (t for t in tables if (t.family, t.name) == ("ip", "filter") and t.tool is not Tool.NFT)
    forward = [table.chains["FORWARD"] for table in filters if "FORWARD" in table.chains]
    has_filter = any(rule.target.startswith(CHAIN_PREFIX) for chain in forward for rule in chain.rules)
    if firewall.problem or firewall.tool is None or any(table.name == BRIDGES_TABLE for table in tables):
        return None
    if is_iptables_disabled(host):
        if has_filter or not any(chain.policy == RuleAction.DROP for chain in forward):
            return None
        # The operator's own rules may do the engine's work.
        return (warning if any(chain.rules for chain in forward) else error)(
            "firewall.forward",
            "the engine leaves iptables alone, and the policy of FORWARD is DROP",
            matters="published ports and egress from containers are dead (moby/moby#33416)",
            fix="accept packets of docker0 and docker_gwbridge in FORWARD, or remove `iptables` "
            "= false from the engine's settings",
            host=host.name,
        )
    if has_filter and not firewall.lacks_engine_nat:
        return None
    return error(
        ENGINE_CHAINS_CHECK,
        "the engine's chains are gone from iptables" + (", table nat" if has_filter else ""),
        matters="containers on the engine's bridges lose their egress, and published ports depend "
        "on docker-proxy (moby/moby#50443, firewalld/firewalld#503)",
        fix=RESTART_BY_HAND,
        host=host.name,
    )
