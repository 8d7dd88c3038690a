"""Hops on one host: the container, its veth pair, and the bridge. Pure."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network

from overweave.agent.model.docker_insides import BRIDGE_CHAIN, BRIDGES_TABLE, ISOLATION_COMMENT
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.net.namespaces import Namespace

from .ends import (
    HostBridge,
    PathEnd,
    build_link_hop,
    check_link_in_bridge,
    check_link_up,
    get_sandbox_namespace,
    strip_prefix_lengths,
)
from .model import Hop, HopKind, HopProblem, TracedNetwork


def build_container_hop(end: PathEnd, *, is_sender: bool) -> Hop:
    """Return the trace's hop for the sending or receiving container, with a problem if its network namespace
    is gone."""
    fact = end.container
    shares = f", in the sandbox of {fact.shares}" if fact.shares else ""
    description = (
        "a process with a network namespace of its own, its sandbox"
        if is_sender
        else "the process that the packet is for"
    )
    gone = HopProblem("its network namespace is gone", f"`docker restart {fact.name}` on {fact.host}")
    details = (f"id {fact.id[:12]}", f"pid {fact.pid}", f"endpoint {end.endpoint.id[:12]}")
    return Hop(
        HopKind.CONTAINER,
        get_sandbox_namespace(end),
        fact.name,
        description + shares,
        details,
        () if end.sandbox else (gone,),
    )


def build_interface_hop(end: PathEnd, other: PathEnd, *, is_sender: bool) -> Hop:
    """Return the trace's hop for the interface inside the container ``end``, with a problem if it is
    missing, down, or has the wrong address or MAC.

    With ``is_sender``, the route to the container ``other`` must lead through this interface.
    """
    space, link = get_sandbox_namespace(end), end.link
    description = "its interface: one end of a veth pair, a cable in software"
    restart_hint = f"`docker restart {end.container.name}` on {space.host} recreates it"
    if link is None:
        symptom = f"no interface has the MAC {end.endpoint.mac} or the address {end.endpoint.address}"
        return Hop(HopKind.INTERFACE, space, "(none)", description, (), (HopProblem(symptom, restart_hint),))
    problems = [
        HopProblem(p.seen, f"{p.fix}; {restart_hint}, with its routes") for p in check_link_up(link, space)
    ]
    if end.endpoint.address not in strip_prefix_lengths(link.addresses):
        existing = ", ".join(link.addresses) or "none"
        if not problems or link.addresses:
            symptom = f"its address is {existing}, but the engine gave {end.endpoint.address}"
            problems.append(HopProblem(symptom, restart_hint))
    if link.mac != end.endpoint.mac:
        problems.append(
            HopProblem(f"its MAC is {link.mac}, but the engine gave {end.endpoint.mac}", restart_hint)
        )
    details = [*link.addresses, link.mac, f"MTU {link.mtu}"]
    if is_sender and not problems and end.sandbox:
        device = _find_route_device(end.sandbox, other.endpoint.address)
        if device != link.name:
            symptom = (
                f"the route to {other.endpoint.address} goes by {device or 'nothing'}, not by {link.name}"
            )
            problems.append(HopProblem(symptom, restart_hint))
    return build_link_hop(HopKind.INTERFACE, space, link, description, details, problems)


def build_veth_hop(host_bridge: HostBridge, end: PathEnd) -> Hop:
    """Return the hop for the host's end of a veth pair, which is a port of the bridge."""
    description = f"the other end of the pair, plugged into {host_bridge.name}"
    link, eth = host_bridge.find_veth_peer(end), end.link
    if eth is None:
        # The interface's own hop reports this. Without it, the port can't be found.
        return Hop(HopKind.VETH, host_bridge.space, "(unknown)", description)
    if link is None:
        symptom = f"the other end of {eth.name} is not in {host_bridge.space.name}"
        fix = f"`docker restart {end.container.name}` on {host_bridge.space.host} recreates the pair"
        return Hop(HopKind.VETH, host_bridge.space, "(none)", description, (), (HopProblem(symptom, fix),))
    # If one end is down, both ends lose their carrier: report only the one that is down.
    problems = [
        *check_link_up(link, host_bridge.space, carrier=eth.up),
        *check_link_in_bridge(link, host_bridge),
    ]
    details = [f"MTU {link.mtu}", f"in {link.master or 'no bridge'}"]
    return build_link_hop(HopKind.VETH, host_bridge.space, link, description, details, problems)


def build_bridge_hop(host_bridge: HostBridge, network: TracedNetwork) -> Hop:
    """Return the trace's hop for the network's bridge, with a problem if it is missing, down, or isolates its
    containers (icc=false)."""
    description = "a switch in software: what comes in at one port leaves at another"
    link = host_bridge.link
    if link is None:
        symptom = f"there is no bridge {host_bridge.name}"
        if host_bridge.namespace is None:
            symptom = f"there is no network namespace of {network.name} here"
        fix = f"restart a container that is on it, or the engine of {host_bridge.space.host}"
        return Hop(
            HopKind.BRIDGE, host_bridge.space, host_bridge.name, description, (), (HopProblem(symptom, fix),)
        )
    problems = list(check_link_up(link, host_bridge.space, carrier=False))
    if not host_bridge.space.path and (
        isolation_rule := find_isolation_rule(host_bridge.side.firewall, link.name)
    ):
        problems.append(
            HopProblem(
                f"`{isolation_rule}`: the engine keeps the containers of {network.name} from each other",
                "connect them to a network that was made without enable_icc=false",
            )
        )
    hop = build_link_hop(
        HopKind.BRIDGE, host_bridge.space, link, description, [*link.addresses, f"MTU {link.mtu}"], problems
    )
    # Frames between ports are limited by the MTU of the ports, not of the bridge.
    return replace(hop, mtu=0)


def find_isolation_rule(firewall: Firewall, bridge: str) -> str:
    """Return the rule that an engine adds for a network with enable_icc=false, or for its own icc=false; ""
    if the bridge has none."""
    in_iptables = f"-i {bridge} -o {bridge} -j DROP"
    for table in firewall.tables:
        for chain in table.chains.values():
            is_of_bridge = (table.name, chain.name) == (BRIDGES_TABLE, BRIDGE_CHAIN.format(bridge))
            for rule in chain.rules:
                # With a negated -i, it is Docker 28's rule that keeps other networks out of every bridge.
                if rule.text.endswith(in_iptables) and not rule.text.endswith(f"! {in_iptables}"):
                    return in_iptables
                if is_of_bridge and f'drop comment "{ISOLATION_COMMENT}"' in rule.text:
                    return rule.text
    return ""


def _find_route_device(namespace: Namespace, address: str) -> str:
    """Return the device of the route with the longest matching prefix, or "" if none matches."""
    longest_prefix, device = -1, ""
    if not address:
        return device
    for route in namespace.routes:
        try:
            network = IPv4Network("0.0.0.0/0" if route.destination == "default" else route.destination)
        except ValueError:
            continue
        if IPv4Address(address) in network and network.prefixlen > longest_prefix:
            longest_prefix, device = network.prefixlen, route.device
    return device
