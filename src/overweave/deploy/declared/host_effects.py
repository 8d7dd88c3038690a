"""Finds what a new network across hosts would break on a host, and what a host would break of it.

A Compose file was written for one machine. Its subnets and options now apply to all hosts.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE, NETWORK_BRIDGE, USER_CHAIN
from overweave.agent.model.segments import BRIDGE_PREFIX, SEGMENT_INTERFACE
from overweave.checks.preflight.addresses import check_subnet_size
from overweave.checks.preflight.ipv6 import IPV6_SETTINGS, check_ipv6_settings
from overweave.checks.preflight.kernel import check_host_esp
from overweave.core.command import CommandResult, query
from overweave.core.declared_networks import BRIDGE, BRIDGE_NAME_OPTION, WantedNetwork
from overweave.core.findings import Finding, error, warning
from overweave.core.frozen import frozen
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.printable import to_safe_line
from overweave.fleet.networks import FleetNetwork, focus_on_network
from overweave.fleet.session import Session
from overweave.remote.facts.base.question import ask_all, define_question
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.net import firewall
from overweave.remote.facts.system import kernel
from overweave.remote.firewall.evaluate import PacketDrop, find_packet_drops
from overweave.remote.firewall.remedy import (
    OUTSIDE_ADDRESSES,
    describe_rule,
    find_dropping_chain,
    format_bridge_allow_command,
)
from overweave.remote.firewall.rules import Packet, Tool
from overweave.remote.steps import CreateNetwork, Plan, abbreviate_names

RESERVED_RANGES = {
    "loopback addresses": ("127.0.0.0/8", "::1/128"),
    "multicast addresses": ("224.0.0.0/4", "ff00::/8"),
    "link-local addresses that hosts need": ("169.254.169.0/24", "fe80::/10"),
}
ADDRESS_OPTIONS = ("host_binding_ipv4", "host_ipv4", "host_ipv6")
SELF_OPENING_TABLES = ("firewalld", "docker", "overweave")
"""How the names of the nftables tables begin that get rules for each new bridge."""
SAMPLE_BRIDGE, SAMPLE_SUBNET = NETWORK_BRIDGE.format("0123456789ab"), IPv4Network("172.18.0.0/16")
SAMPLE_PORT = 47111
"""No usual port: the fix opens all ports, so the other bridges must have all of them open."""


@frozen
class Bridge:
    """A bridge by which a network's containers leave their host."""

    name: str
    subnets: tuple[str, ...] = ()


@define_question(query("ip", "-o", "-6", "route", "show"))
def ipv6_routes_question(result: CommandResult) -> list[tuple[IPv6Network, str, bool]]:
    """Read the destination and the interface of each IPv6 route, and whether it leads through a router."""
    routes = []
    for words in map(str.split, result.stdout.splitlines()):
        with contextlib.suppress(ValueError, IndexError):
            routes.append((IPv6Network(words[0]), words[words.index("dev") + 1], "via" in words))
    return routes


def check_host_effects(session: Session, facts: FleetFacts, plan: Plan) -> list[Finding]:
    """Check the networks across hosts that a plan creates. Hosts are asked only if there are any."""
    wanted = {network.name: network for network in facts.fleet.networks or () if network.is_fleet_wide}
    steps = [step for step in plan.steps if isinstance(step, CreateNetwork) and step.name in wanted]
    segments = [step for step in steps if step.spec["Driver"] == BRIDGE]
    overlays = [wanted[step.name] for step in steps if step.spec["Driver"] != BRIDGE]
    findings: list[Finding] = []
    for network in (network for network in overlays if network.project):
        findings += (*check_overlay_gateway(network), *check_overlay_size(facts, network))
    for name in dict.fromkeys(step.name for step in segments if not wanted[step.name].kept):
        findings += check_bridge_settings(facts, wanted[name])

    def check_host(name: str) -> list[Finding]:
        """Check a host's firewall, routes and kernel against its new networks."""
        host, found = facts.hosts[name], list[Finding]()
        features = kernel.question(())
        extra = [features] if any(network.encrypted for network in overlays) else []
        answers = ask_all(session.hosts[name], firewall.question, IPV6_SETTINGS, ipv6_routes_question, *extra)
        rules = answers[firewall.question]
        # A host has no address and no route in an overlay, whose containers leave by a bridge of Docker's.
        way_out = Bridge(GATEWAY_BRIDGE, fact.subnets if (fact := host.network(GATEWAY_BRIDGE)) else ())
        for network in overlays:
            found += check_forward_chains(host, rules, network, way_out)
            found += check_host_esp(host, answers[features], network.name) if network.encrypted else ()
        for step in (step for step in segments if step.host == name):
            subnets = tuple(pool["Subnet"] for pool in step.spec["IPAM"]["Config"])
            bridge = Bridge(step.spec["Options"][BRIDGE_NAME_OPTION], subnets)
            found += check_forward_chains(host, rules, wanted[step.name], bridge)
            found += check_covered_routes(host, answers[ipv6_routes_question], step.name, bridge)
            found += check_block_gateway(wanted[step.name], step)
            for finding in check_ipv6_settings(host, answers[IPV6_SETTINGS] if subnets[1:] else ""):
                found.append(replace(finding, seen=f"network {step.name} has IPv6: {finding.seen}"))
        return found

    asked = facts.fleet.names if overlays else dict.fromkeys(step.host for step in segments)
    by_host = session.each(asked, check_host).all() if asked else {}
    return findings + [finding for found in by_host.values() for finding in found]


def check_overlay_gateway(network: WantedNetwork) -> Iterator[Finding]:
    """Warn that the gateway of a file's own subnet does not lead to the host."""
    for subnet in () if network.kept else network.subnets:
        yield report_lost_gateway(network.name, str(subnet.gateway), "hosts have no address on an overlay")


def check_overlay_size(facts: FleetFacts, network: WantedNetwork) -> Iterator[Finding]:
    """Report a file's own subnet that is too small for so many hosts."""
    for pool in network.subnets:
        focused = focus_on_network(facts, FleetNetwork(network.name, subnets=(str(pool.subnet),)))
        for finding in check_subnet_size(focused):
            yield replace(
                finding, seen=f"network {network.name}: {finding.seen}", fix="choose a larger subnet"
            )


def check_block_gateway(network: WantedNetwork, step: CreateNetwork) -> Iterator[Finding]:
    """Warn if a host gets the block with the gateway of the user's subnet: hosts then can't share it."""
    block = IPv4Network(step.spec["IPAM"]["Config"][0]["IPRange"])
    for pool in (pool for pool in network.subnets if pool.gateway in block and not network.kept):
        yield report_lost_gateway(
            network.name, str(pool.gateway), f"{step.host} assigns the addresses of {block}"
        )


def report_lost_gateway(network: str, gateway: str, reason: str) -> Finding:
    """Return the warning that containers don't reach their host where they do on one host."""
    return warning(
        "networks.gateway",
        f"network {network}: containers don't reach their host at {gateway}",
        matters=reason,
        fix="if a service needs its host, give it `extra_hosts: [host.docker.internal:host-gateway]`",
    )


def check_bridge_settings(facts: FleetFacts, network: WantedNetwork) -> Iterator[Finding]:
    """Report the subnets and driver options that do harm, or don't work, on a bridge that all hosts have."""
    subject = f"network {network.name}"
    subnets: list[IPv4Network | IPv6Network] = [pool.subnet for pool in network.subnets]
    subnets += [network.subnet6] if network.subnet6 else []
    for subnet in subnets:
        for kind, ranges in RESERVED_RANGES.items():
            if subnet.overlaps(ip_network(ranges[subnet.version == 6])):
                yield error("networks.routes", f"{subject}: {subnet} has {kind}", fix="choose another subnet")
                break
        else:
            if subnet.is_global:
                yield warning(
                    "networks.reached",
                    f"{subject}: {subnet} is a public range",
                    matters="no host will reach its owner any more",
                    fix="choose a private subnet, unless the range is yours",
                )
    for option, value in network.options.items():
        key = option.rpartition(".")[2]
        setting, mode = (
            f"{subject} has {to_safe_line(f'{key}={value}')}",
            value if "gateway_mode" in key else "",
        )
        if mode in ("routed", "nat-unprotected") or key == "trusted_host_interfaces":
            # Without NAT, nothing else leads to the containers.
            yield (error if mode == "routed" else warning)(
                "networks.feature",
                f"{setting}, and the fleet lets nobody outside reach a container's own address",
                fix="remove the option, and publish the ports",
            )
        elif key in ADDRESS_OPTIONS and (others := _list_hosts_without(facts, value)):
            yield warning(
                "networks.feature",
                f"{setting}, which is no address of {abbreviate_names(others)}",
                matters="containers there can't "
                + ("publish ports" if "binding" in key else "reach the outside"),
                fix="remove the option, or start no such service there",
            )


def _list_hosts_without(facts: FleetFacts, text: str) -> list[str]:
    """List the hosts that lack an address."""
    with contextlib.suppress(ValueError):
        address = ip_address(text)
        if address.is_loopback or address.is_unspecified:
            return []
        text = str(address)
    return [name for name in facts.fleet.names if not facts.hosts[name].interfaces.find_by_address(text)]


def check_covered_routes(
    host: HostFacts, ipv6_routes: Sequence[tuple[IPv6Network, str, bool]], network: str, bridge: Bridge
) -> Iterator[Finding]:
    """Report a host's IPv6 routes, and the routes of a VPN's own table, that a bridge's subnets overlap.
    `preflight` compares the main IPv4 table."""
    former = _find_bridge(host.network(network))
    routes: list[tuple[IPv4Network | IPv6Network, str, bool]] = [*ipv6_routes]
    # A VPN needs no router, even where it takes a whole private range.
    routes += ((route.destination, route.interface, True) for route in host.policy_routes)
    for subnet in map(ip_network, bridge.subnets):
        for destination, interface, is_routed in routes:
            is_own = SEGMENT_INTERFACE.fullmatch(interface) or (former and interface == former.name)
            is_wider = (is_routed or destination.prefixlen <= 8) and destination.prefixlen < subnet.prefixlen
            if (
                destination.version == subnet.version
                and subnet.overlaps(destination)
                and not (is_own or is_wider)
            ):
                route = f"the route to {destination} on {to_safe_line(interface)}"
                yield error(
                    "networks.routes",
                    f"network {network}: its subnet {subnet} overlaps {route}",
                    fix="choose another subnet",
                    host=host.name,
                )
                break


def check_forward_chains(
    host: HostFacts, rules: firewall.Firewall, network: WantedNetwork, bridge: Bridge
) -> Iterator[Finding]:
    """Report a chain of the host's own that lets Docker's usual bridges pass, but not this one. No rule
    elsewhere can overrule it. That is an error if the network's local bridge passes now."""
    former = _find_bridge(host.network(network.name))
    pattern = f"{BRIDGE_PREFIX}*" if SEGMENT_INTERFACE.fullmatch(bridge.name) else bridge.name
    for to_bridge in () if network.internal else (False, True):
        before, after = (
            _find_drops(host, rules, one, to_bridge=to_bridge)
            for one in (former or Bridge(SAMPLE_BRIDGE), bridge)
        )
        for dropped in (dropped for dropped in after if dropped.certain and not before):
            packets = f"packets {'to' if to_bridge else 'from'} {bridge.name}"
            yield (error if former else warning)(
                "firewall.forward",
                f"{describe_rule(dropped)} drops {packets}, the new bridge of network {network.name}",
                matters="its published ports would be dead"
                if to_bridge
                else "its containers would be cut off",
                fix=format_bridge_allow_command(dropped, pattern, rules, to_bridge=to_bridge),
                host=host.name,
            )


def _find_bridge(network: NetworkFact | None) -> Bridge | None:
    """Return the bridge of an existing Docker network, if it has one."""
    if network is None or network.driver != BRIDGE:
        return None
    return Bridge(
        network.options.get(BRIDGE_NAME_OPTION) or NETWORK_BRIDGE.format(network.id), network.subnets
    )


def _find_drops(
    host: HostFacts, rules: firewall.Firewall, bridge: Bridge, *, to_bridge: bool
) -> list[PacketDrop]:
    """Return where a connection between a bridge and the outside may be dropped, even after Docker has added
    its rules for that bridge."""
    default_routes = (route.interface for route in host.interfaces.routes if not route.destination.prefixlen)
    reached_by = host.interfaces.find_by_address(host.reached_at)
    if not (uplink := next(default_routes, reached_by.name if reached_by else "")):
        return []
    container = next(iter(parse_ipv4_subnets(bridge.subnets)), SAMPLE_SUBNET).broadcast_address - 1
    outsider = OUTSIDE_ADDRESSES["ip"]
    if to_bridge:
        packet = Packet("tcp", outsider, container, SAMPLE_PORT, uplink, forwarded_to=bridge.name, dnat=True)
    else:
        packet = Packet("tcp", container, outsider, SAMPLE_PORT, bridge.name, forwarded_to=uplink)
    tables = (table for table in rules.tables if not table.name.startswith(SELF_OPENING_TABLES))
    drops = find_packet_drops(tables, packet)
    return [drop for drop in drops if drop.table.tool is Tool.NFT or find_dropping_chain(drop) == USER_CHAIN]
