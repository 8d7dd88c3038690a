"""Do a host's kernel settings and forward chains let its containers' packets through? Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE
from overweave.agent.model.records import CONNTRACK_FULL, FULL_CONNTRACK_SHARE, TO_FLEET
from overweave.agent.model.routed_config import BRIDGE
from overweave.agent.model.segments import BRIDGE_PREFIX
from overweave.core.findings import Finding, Outage, Severity, error, warning
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.lookup import load_data_paths
from overweave.network.engines.restarts import RESTART_BY_HAND, RESTART_BY_REPAIR
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.net.forwarding import (
    BRIDGE_FILTER,
    IP6_FORWARD,
    IP_FORWARD,
    TRACKED,
    TRACKED_LIMIT,
    Forwarding,
    format_setting,
)
from overweave.remote.facts.net.interfaces import Route
from overweave.remote.firewall.evaluate import PacketDrop, find_packet_drops
from overweave.remote.firewall.remedy import (
    OUTSIDE_ADDRESSES,
    describe_rule,
    format_bridge_allow_command,
    identify_firewall_manager,
    join_remedies,
)
from overweave.remote.firewall.rules import Packet

from .firewall import ENGINE_CHAINS_CHECK, find_missing_engine_rules

FORWARDING_CHECK, BRIDGE_FILTER_CHECK = "kernel.forwarding", "kernel.br-netfilter"
SAMPLE_PORTS = (("tcp", 80), ("tcp", 443), ("udp", 53), ("tcp", 9))
CONSEQUENCES = {
    Outage.DATA: "its containers are cut off from those of other hosts",
    Outage.FORWARDING: "its published ports are dead, and its containers reach nothing outside",
}


def check_forwarding(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of what stops forwarded packets. That is no reason to refuse a deployment."""
    return _soften(_check_hosts(facts))


def _soften(findings: Iterable[Finding]) -> Iterator[Finding]:
    return (replace(finding, severity=Severity.WARNING) for finding in findings)


def check_forwarding_in_use(facts: FleetFacts) -> Iterator[Finding]:
    """Report what stops forwarded packets in a deployed fleet. Where containers run, an engine's restart is
    left to `overweave repair`, which starts all of them again."""
    for finding in _check_hosts(facts):
        stops_containers = finding.fix == RESTART_BY_HAND and finding.severity is Severity.ERROR
        yield replace(finding, fix=RESTART_BY_REPAIR) if stops_containers else finding


def _check_hosts(facts: FleetFacts) -> Iterator[Finding]:
    """Report what stops forwarded packets: as errors where containers run, and else as warnings."""
    for name, machine in facts.machines.items():
        # An engine turns forwarding on and writes its rules when it starts.
        if not (host := facts.hosts[name]).running:
            continue
        found = (
            *find_forwarding_stops(facts, name, machine.forwarding, machine.firewall),
            *_check_bridge_filter(host, machine.forwarding),
            *_check_conntrack_table(name, machine.forwarding),
        )
        yield from found if any(c.running for c in host.containers) else _soften(found)
        yield from _check_saved_settings(host, machine.forwarding)


def find_forwarding_stops(
    facts: FleetFacts, name: str, settings: Forwarding, firewall: Firewall
) -> Iterator[Finding]:
    """Yield a finding for each setting and rule that stops all packets of a kind that a host forwards."""
    host = facts.hosts[name]
    between_hosts = {IP_FORWARD, IP6_FORWARD, *map(_name_interface_setting, _list_routed_interfaces(host))}
    outward = {IP_FORWARD, *map(_name_interface_setting, (BRIDGE, _find_uplink(host)))}
    for setting in list_disabled_settings(host, settings):
        cuts_off = setting in between_hosts and host.interfaces.named(BRIDGE) is not None
        # The probes of egress and of published ports are IPv4.
        is_outward = setting != IP6_FORWARD and (not cuts_off or setting in outward)
        breaks = _combine_outages(outside=is_outward, peers=cuts_off)
        finding = _report_disabled_setting(FORWARDING_CHECK, name, setting, _describe_outages(breaks))
        yield replace(finding, breaks=breaks)
    is_isolated = any(rule.covers(TO_FLEET, (name,)) for rule in facts.fleet.check.accept)
    drops = list(_check_forward_rules(host, firewall, is_isolated=is_isolated))
    if missing := find_missing_engine_rules(host, firewall):
        if missing.check == ENGINE_CHAINS_CHECK and not drops and not _needs_engine_nat(host):
            missing = replace(missing, severity=Severity.WARNING)
        yield replace(missing, breaks=Outage.FORWARDING)
    if not (missing and missing.severity is Severity.ERROR):
        yield from drops


def _needs_engine_nat(host: HostFacts) -> bool:
    """Return whether a running container depends on the engine's NAT rules. One on routed networks alone
    does not: the agent masquerades its packets, and docker-proxy serves its ports."""
    if not host.interfaces.named(BRIDGE) or _lacks_docker_proxy(host):
        return True
    used = {name for container in host.containers if container.running for name in container.networks}
    return any(
        network.driver == "overlay" or (network.driver == "bridge" and not network.spans_hosts)
        for network in host.networks
        if network.name in used and not network.internal
    )


def _lacks_docker_proxy(host: HostFacts) -> bool:
    return host.daemon_json.settings.get("userland-proxy") is False


def _combine_outages(*, outside: bool, peers: bool) -> Outage:
    return (Outage.FORWARDING if outside else Outage(0)) | (Outage.DATA if peers else Outage(0))


def _describe_outages(outages: Outage) -> str:
    return "; ".join(text for outage, text in CONSEQUENCES.items() if outage in outages)


def list_disabled_settings(host: HostFacts, settings: Forwarding) -> list[str]:
    """List the settings for forwarding that a host needs, and that are 0."""
    off = [setting for setting in _list_needed_settings(host) if settings.is_off(setting)]
    # It sets those of all interfaces.
    return [s for s in off if s in (IP_FORWARD, IP6_FORWARD)] if IP_FORWARD in off else off


def _list_needed_settings(host: HostFacts) -> list[str]:
    """List the settings that must be 1. An interface that no container's packet enters may have its own at
    0."""
    interfaces = host.interfaces
    bridges = [interface for interface in interfaces.all if interface.is_dockers and interface.addresses]
    own = interfaces.find_by_address(host.advertised) if host.advertised else None
    names = [
        *(bridge.name for bridge in bridges),
        *_list_routed_interfaces(host),
        *filter(None, (_find_uplink(host), own.name if own else "")),
    ]
    has_ipv6 = any(b.addresses6 for b in bridges if b.name == BRIDGE or b.name.startswith(BRIDGE_PREFIX))
    return [IP_FORWARD, *map(_name_interface_setting, dict.fromkeys(names)), *[IP6_FORWARD] * has_ipv6]


def _name_interface_setting(interface: str) -> str:
    return f"ipv4/conf/{interface}/forwarding"


def _list_routed_interfaces(host: HostFacts) -> list[str]:
    """List the bridge of a routed network, and the interfaces that lead to the other hosts' slices."""
    return list(dict.fromkeys(route.interface for route in _list_container_routes(host)))


def _list_container_routes(host: HostFacts) -> list[Route]:
    return [route for path in load_data_paths() for route in host.interfaces.routes if path.owns_route(route)]


def _find_uplink(host: HostFacts) -> str:
    """Return the interface of the default route, or else that of the host's address; "" without either."""
    own = host.interfaces.find_by_address(host.advertised) if host.advertised else None
    defaults = (route.interface for route in host.interfaces.routes if not route.destination.prefixlen)
    return next(defaults, own.name if own else "")


def _report_disabled_setting(check: str, host: str, setting: str, matters: str) -> Finding:
    name = to_safe_line(format_setting(setting), 80)
    # IPv6 may need a second setting, without which the host loses its default route.
    by_hand = "" if setting == IP6_FORWARD else f", as does `sysctl -w {shlex.quote(f'{name}=1')}` there"
    fix = f"`overweave repair` turns it on{by_hand}"
    return error(check, f"{name} is 0", matters=matters, fix=fix, host=host)


def _check_bridge_filter(host: HostFacts, settings: Forwarding) -> Iterator[Finding]:
    """Report that answers cross a bridge without NAT, which only an engine without docker-proxy needs."""
    if _lacks_docker_proxy(host) and settings.is_off(BRIDGE_FILTER):
        matters = "without docker-proxy, containers can't reach a port that another on their bridge publishes"
        yield _report_disabled_setting(BRIDGE_FILTER_CHECK, host.name, BRIDGE_FILTER, matters)


def _check_conntrack_table(host: str, settings: Forwarding) -> Iterator[Finding]:
    tracked, limit = (settings.values.get(setting, 0) for setting in (TRACKED, TRACKED_LIMIT))
    if tracked >= FULL_CONNTRACK_SHARE * limit > 0:
        yield report_full_conntrack(host, f"its conntrack table has {tracked} of at most {limit} entries")


def report_full_conntrack(host: str, seen: str) -> Finding:
    limit = format_setting(TRACKED_LIMIT)
    return error(
        CONNTRACK_FULL,
        seen,
        matters="a full table drops new connections, and VXLAN packets take entries in it, too",
        fix=f"`sysctl -w {limit}=$((2 * $(sysctl -n {limit})))` there doubles it; "
        "keep the new value in /etc/sysctl.d",
        host=host,
    )


def _check_saved_settings(host: HostFacts, settings: Forwarding) -> Iterator[Finding]:
    """Warn of the lines in sysctl's files that turn forwarding off."""
    needed = _list_needed_settings(host)
    for line in (line for line in settings.saved_off if line.setting in needed):
        file = to_safe_line(line.file, 200)
        yield warning(
            "kernel.sysctl-file",
            f"line {line.number} of {file} sets {to_safe_line(format_setting(line.setting), 80)} to 0",
            matters="each `sysctl --system` stops the containers' traffic, and upgrades run it, too",
            # With a 1 there, the engine would leave the policy of FORWARD at ACCEPT after a boot.
            fix=f"`sed -i --follow-symlinks '{line.number}s/^/# /' {shlex.quote(file)}` there; "
            "Docker turns forwarding on by itself",
            host=host.name,
        )


def _check_forward_rules(host: HostFacts, firewall: Firewall, *, is_isolated: bool) -> Iterator[Finding]:
    """Report a rule that drops whatever passes between the containers and the outside, or in one direction
    between hosts. A narrower one is taken for the operator's wish, as is a host that ``is_isolated``."""
    bridge = host.interfaces.named(BRIDGE) or host.interfaces.named(GATEWAY_BRIDGE)
    if not (bridge and bridge.addresses and (uplink := _find_uplink(host))):
        return
    container = bridge.addresses[0].ip + 1

    def list_packets(
        other: IPv4Address, interface: str, *, inwards: bool, dnat: bool = False
    ) -> list[Packet]:
        ends, (entry, exit_) = (
            ((other, container), (interface, bridge.name))
            if inwards
            else ((container, other), (bridge.name, interface))
        )
        return [Packet(p, *ends, port, entry, forwarded_to=exit_, dnat=dnat) for p, port in SAMPLE_PORTS]

    stranger, outside, between = IPv4Address(OUTSIDE_ADDRESSES["ip"]), None, None
    if not is_isolated:
        published = list_packets(stranger, uplink, inwards=True, dnat=True)
        outside = _find_common_drop(firewall, list_packets(stranger, uplink, inwards=False) + published)
    if slices := [r for r in _list_container_routes(host) if r.interface != BRIDGE]:
        # A rule against one host's slice is narrower, too.
        for inwards in (False, True):
            packets = [
                packet
                for route in (slices[0], slices[-1])
                for packet in list_packets(route.destination[0] + 2, route.interface, inwards=inwards)
            ]
            between = between or _find_common_drop(firewall, packets)
    if dropped := outside or between:
        cuts_off = between is not None and describe_rule(between) == describe_rule(dropped)
        breaks = _combine_outages(outside=outside is not None, peers=cuts_off)
        finding = error(
            "firewall.forward",
            f"{describe_rule(dropped)} drops the packets of {bridge.name}",
            matters=_describe_outages(breaks),
            fix=_format_opening(host, dropped, bridge.name, firewall),
            host=host.name,
        )
        yield replace(finding, breaks=breaks)


def _find_common_drop(firewall: Firewall, packets: Sequence[Packet]) -> PacketDrop | None:
    """Return the first rule or policy that certainly drops all of these packets."""
    first, *others = packets
    for dropped in (dropped for dropped in find_packet_drops(firewall.tables, first) if dropped.certain):
        if all(
            any(
                other.certain and other.chain is dropped.chain and other.rule is dropped.rule
                for other in find_packet_drops([dropped.table], packet)
            )
            for packet in others
        ):
            return dropped
    return None


def _format_opening(host: HostFacts, dropped: PacketDrop, bridge: str, firewall: Firewall) -> str:
    """Return the fix for a rule that drops a bridge's packets."""
    manager = identify_firewall_manager(dropped)
    if manager == "nft":
        has_segments = any(interface.name.startswith(BRIDGE_PREFIX) for interface in host.interfaces.all)
        commands = [
            format_bridge_allow_command(dropped, name, firewall, to_bridge=to_bridge)
            for name in (bridge, *[f"{BRIDGE_PREFIX}*"] * has_segments)
            for to_bridge in (False, True)
        ]
        return join_remedies(commands)
    if dropped.rule and manager.startswith("iptables"):
        with suppress(ValueError):
            rule = shlex.split(to_safe_line(dropped.rule.text, 300))[1:]
            command = shlex.join((manager, "-t", to_safe_line(dropped.table.name, 60), "-D", *rule))
            return f"`{command}` there, and keep what wrote the rule from writing it again"
    return f"let {manager} forward the packets from and to {bridge}"
