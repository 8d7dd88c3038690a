"""Hops between hosts: the vxlan device, the entries that it follows, and the hosts' interfaces. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import ip_address, ip_interface

from overweave.core.ip import get_vxlan_overhead, is_ipv6
from overweave.core.model import VXLAN_OVERHEAD
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.parsing import parse_uint
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.net.namespaces import Link
from overweave.remote.firewall.evaluate import find_packet_drops
from overweave.remote.firewall.remedy import format_allow_command, identify_firewall_manager
from overweave.remote.firewall.rules import Packet

from .ends import (
    HostBridge,
    PathEnd,
    build_link_hop,
    check_link_in_bridge,
    check_link_up,
    format_namespace_command,
    get_host_namespace,
    strip_prefix_lengths,
)
from .facts import PathHost, RouteTo
from .model import Hop, HopKind, HopProblem, TracedNetwork

ROUTE_KIND_BY_ERROR = {
    "Invalid argument": "a blackhole route",
    "No route to host": "an unreachable route",
    "Permission denied": "a prohibit route",
}
"""The kernel's errors for routes that drop packets on purpose."""


def build_vxlan_hop(near: HostBridge, far: HostBridge, network: TracedNetwork, *, is_sender: bool) -> Hop:
    """Return the trace's hop for the vxlan device of the bridge ``near``, on the sending or the receiving
    host.

    ``far`` is the bridge at the path's other end. The receiver's hop gets a problem if the two devices
    differ in VNI or UDP port.
    """
    description = (
        "packs the frame into UDP, marked with the network's VNI"
        if is_sender
        else "unpacks the frame, where it knows the VNI"
    )
    link, far_link = near.vxlan, far.vxlan
    if link is None:
        symptom = "there is no vxlan device of this network here"
        fix = f"disconnect and connect the container, or restart the engine of {near.space.host}"
        return Hop(HopKind.VXLAN, near.space, "(none)", description, (), (HopProblem(symptom, fix),))
    problems = [*check_link_up(link, near.space), *check_link_in_bridge(link, near)]
    if not link.up:
        # The kernel deletes them all, even permanent ones.
        symptom = f"{link.name} is down, and its neighbour entries went with it"
        problems[0] = replace(problems[0], seen=symptom)
    if not is_sender and far_link and (link.vni, link.port) != (far_link.vni, far_link.port):
        problems.append(
            HopProblem(
                f"VNI {link.vni}, UDP {link.port}; {far.space.host} sends VNI {far_link.vni}, "
                f"UDP {far_link.port}",
                f"recreate {network.name}, or restart the engine whose device is left over",
            )
        )
    details = [f"VNI {link.vni}", f"UDP {link.port}", f"MTU {link.mtu}", f"in {link.master or 'no bridge'}"]
    return build_link_hop(HopKind.VXLAN, near.space, link, description, details, problems)


def build_neighbour_hop(bridge: HostBridge, target: PathEnd) -> Hop:
    """Return the trace's hop for the neighbour entry from which the vxlan device answers ARP for the remote
    container, with a problem if it is missing or wrong."""
    address, mac = target.endpoint.address, target.endpoint.mac
    description = f"who has {address}? The vxlan device answers from this entry, no broadcast goes out"
    entries = (
        [n for n in bridge.namespace.neighbours if n.address == address and n.mac] if bridge.namespace else []
    )
    fix = format_namespace_command(
        bridge.space, f"ip neigh replace {address} lladdr {mac} dev {_get_vxlan_name(bridge)} nud permanent"
    )
    problems = []
    if not entries:
        problems.append(
            HopProblem(f"there is no entry for {address}: {bridge.space.host} does not know its MAC", fix)
        )
    elif entries[0].mac != mac:
        problems.append(HopProblem(f"the entry says {entries[0].mac}, but {target.label} has {mac}", fix))
    details = (entries[0].mac, "permanent" if entries[0].permanent else "learned") if entries else ()
    return Hop(HopKind.NEIGHBOUR, bridge.space, address, description, details, tuple(problems))


def build_fdb_hop(bridge: HostBridge, target: PathEnd, vtep: str, hosts_by_address: Mapping[str, str]) -> Hop:
    """Return the trace's hop for the FDB entry that should map the target container's MAC to its host's
    address, ``vtep``."""
    mac = target.endpoint.mac
    description = "which host has that MAC? This entry names its VTEP, the other end of the tunnel"
    entries = bridge.namespace.forwarding if bridge.namespace else ()
    matching = [entry for entry in entries if entry.mac == mac and entry.vtep]
    vteps = sorted({entry.vtep for entry in matching})
    wrong_vteps = [v for v in vteps if v not in target.side.addresses and v != vtep]
    fix = format_namespace_command(
        bridge.space, f"bridge fdb replace {mac} dev {_get_vxlan_name(bridge)} dst {vtep} self permanent"
    )
    problems = []
    if not vteps:
        problems.append(HopProblem(f"there is no entry for {mac}: the frame has nowhere to go", fix))
    elif wrong_vteps:
        destinations = ", ".join(
            f"{v} ({hosts_by_address[v]})" if v in hosts_by_address else v for v in wrong_vteps
        )
        symptom = (
            f"the entry points to {destinations}, "
            f"but {target.container.name} is on {target.side.host} ({vtep})"
        )
        if len(vteps) > len(wrong_vteps):
            fix = format_namespace_command(
                bridge.space, f"bridge fdb del {mac} dev {_get_vxlan_name(bridge)} dst {wrong_vteps[0]} self"
            )
        problems.append(HopProblem(symptom, fix))
    elif not any(entry.permanent for entry in matching):
        symptom = "the entry was learned from a packet and expires after minutes; the engine made none"
        problems.append(HopProblem(symptom, fix))
    details = [f"-> {v} ({hosts_by_address[v]})" if v in hosts_by_address else f"-> {v}" for v in vteps]
    return Hop(HopKind.FORWARDING, bridge.space, mac, description, tuple(details), tuple(problems))


def build_egress_hop(side: PathHost, far: PathHost, vtep: str) -> Hop:
    """Return the trace's hop for the interface through which the VXLAN packet leaves the host ``side`` for
    the host ``far``, whose address is ``vtep``."""
    space = get_host_namespace(side)
    description = f"the interface of {side.host}: the UDP packet leaves by the route to {vtep}"
    route = side.routes.get(vtep) or RouteTo("", "", "", problem="the host was not asked")
    if route.problem or route.local:
        symptom = f"no route to {vtep}: the kernel says {route.problem}"
        if route.problem in ROUTE_KIND_BY_ERROR:
            symptom = f"{ROUTE_KIND_BY_ERROR[route.problem]} drops what goes to {vtep}"
        if route.local:
            symptom = f"{vtep} is an address of {side.host} itself, and should be one of {far.host}"
        fix = f"`ip route get {vtep}` on {side.host} must name an interface; see `ip route show table all`"
        return Hop(HopKind.UNDERLAY, space, "(none)", description, (), (HopProblem(symptom, fix),))
    link = side.own.link(route.device) if side.own else None
    if link is None:
        symptom = f"the route goes by {route.device}, which does not exist"
        fix = f"see `ip link` on {side.host}"
        return Hop(HopKind.UNDERLAY, space, route.device, description, (), (HopProblem(symptom, fix),))
    via = f"by the gateway {route.gateway}" if route.gateway else "on the same link"
    problems = [
        *check_link_up(link, space),
        *check_firewall_drops(side, route.source, vtep, side.port, link.name, outgoing=True),
    ]
    details = [f"from {route.source}", via, f"MTU {link.mtu}"]
    return build_link_hop(
        HopKind.UNDERLAY, space, link, description, details, problems, get_vxlan_overhead(vtep)
    )


def build_ingress_hop(bridge: HostBridge, sender: str, vtep: str) -> Hop:
    """Return the trace's hop for the interface at which VXLAN packets reach the host of ``bridge``, with
    any problems of its link, UDP socket or firewall.

    ``sender`` and ``vtep`` are the packets' outer source and destination addresses.
    """
    side = bridge.side
    space = get_host_namespace(side)
    description = f"the interface of {side.host}: its kernel takes UDP {side.port} for the vxlan device"
    link = next(
        (x for x in side.links if vtep in strip_prefix_lengths(_get_same_family_addresses(x, vtep))), None
    )
    if link is None:
        symptom = f"{side.host} does not have the address {vtep} that its engine advertises"
        fix = "deploy with the right `advertise` for it in the inventory"
        return Hop(HopKind.UNDERLAY, space, "(none)", description, (), (HopProblem(symptom, fix),))
    problems = [*check_link_up(link, space), *check_vxlan_socket(bridge)]
    problems += (
        check_firewall_drops(side, sender, vtep, side.port, link.name, outgoing=False) if sender else ()
    )
    details = [
        *_get_same_family_addresses(link, vtep)[:2],
        f"UDP {side.port} {'open' if side.port in side.listens else 'closed'}",
    ]
    return build_link_hop(
        HopKind.UNDERLAY,
        space,
        link,
        description,
        [*details, f"MTU {link.mtu}"],
        problems,
        get_vxlan_overhead(vtep),
    )


def check_vxlan_socket(bridge: HostBridge) -> Iterator[HopProblem]:
    """Yield a problem if the vxlan device is up, but its UDP port is not open on the host."""
    # A vxlan device that is down has no socket; its own hop reports that.
    if bridge.side.port not in bridge.side.listens and bridge.vxlan and bridge.vxlan.up:
        fix = f"restart the engine of {bridge.side.host}, or recreate the network"
        yield HopProblem(f"no socket takes UDP {bridge.side.port}", fix)


def check_firewall_drops(
    side: PathHost, source: str, target: str, port: int, interface: str, *, outgoing: bool
) -> Iterator[HopProblem]:
    """Yield a problem for each firewall rule on the host ``side`` that is certain to drop a UDP packet
    from the address ``source`` to ``target`` and ``port``.

    The packet leaves through ``interface`` if ``outgoing``, and else arrives there.
    """
    try:
        packet = Packet("udp", ip_address(source), ip_address(target), port, interface, outgoing)
    except ValueError:
        return
    own_address, peer_address = (source, target) if outgoing else (target, source)
    local_cidr = next(
        (
            a
            for x in side.links
            for a in _get_same_family_addresses(x, source)
            if strip_prefix_lengths((a,)) == (own_address,)
        ),
        own_address,
    )
    for drop in find_packet_drops(side.firewall.tables, packet):
        if drop.certain:
            rule = f"the policy of {to_safe_line(drop.chain.name, 60)}"
            if drop.rule:
                rule = f"`{to_safe_line(drop.rule.text, 200)}`"
            fix = format_allow_command(
                drop, [packet], local_address=ip_interface(local_cidr), firewall=side.firewall
            )
            yield HopProblem(
                f"{rule} ({identify_firewall_manager(drop)}) drops UDP {port} "
                f"{'to' if outgoing else 'from'} {peer_address}",
                f"`{fix}` on {side.host}",
            )


def _get_same_family_addresses(link: Link, address: str) -> tuple[str, ...]:
    return link.addresses6 if is_ipv6(address) else link.addresses


def _get_vxlan_name(bridge: HostBridge) -> str:
    return bridge.vxlan.name if bridge.vxlan else "vxlan0"


TUNNEL_REPAIR_HINT = "`overweave repair` starts the tunnel again"


def build_tunnel_hops(near: HostBridge, far: HostBridge) -> list[Hop]:
    """Return the trace's hops through WireGuard: the tunnel interface and the interface below it, on the
    sending host (``near``) and the receiving host (``far``)."""
    return [
        _build_wireguard_hop(near, far.side, outgoing=True),
        *_build_tunnel_underlay_hop(near.side, far.side, outgoing=True),
        *_build_tunnel_underlay_hop(far.side, near.side, outgoing=False),
        _build_wireguard_hop(far, near.side, outgoing=False),
    ]


def _build_wireguard_hop(bridge: HostBridge, remote: PathHost, *, outgoing: bool) -> Hop:
    """Return the trace's hop for a host's WireGuard interface, with any problems of its route, peer,
    handshake or firewall towards ``remote``."""
    side, space, tunnel = bridge.side, get_host_namespace(bridge.side), bridge.side.tunnel
    description = (
        f"WireGuard encrypts the UDP packet for the peer that has {remote.vtep}"
        if outgoing
        else f"WireGuard decrypts it, if it comes from the peer that has {remote.vtep}"
    )
    link = side.own.link(INTERFACE) if side.own else None
    if link is None or not link.up:
        fix = TUNNEL_REPAIR_HINT if tunnel.settings else "`overweave deploy-overlay` installs it"
        return Hop(
            HopKind.TUNNEL, space, INTERFACE, description, (), (HopProblem("the tunnel is down", fix),)
        )
    details, problems = [], []
    if outgoing and (route := side.routes.get(remote.vtep)) and route.device != INTERFACE:
        route_state = f"goes by {route.device}, past the tunnel" if route.device else "is missing"
        problems.append(
            HopProblem(
                f"the route to {remote.vtep} {route_state}", "`overweave deploy-overlay` writes it again"
            )
        )
    peer = tunnel.find_peer_for(remote.vtep)
    if peer is None:
        problems.append(
            HopProblem(f"no peer has {remote.vtep}", "`overweave deploy-overlay` connects the tunnels")
        )
    else:
        entry = next((entry for entry in tunnel.entries if entry.key == peer.key), None)
        relay = to_safe_line(entry.host, 60) if entry and entry.advertised[0] != remote.vtep else ""
        details.append(f"through {relay}" if relay else f"peer {remote.host}")
        if tunnel.has_session(peer):
            details.append(f"handshake {max(0, tunnel.now - peer.handshake)} s ago")
        else:
            symptom = f"no handshake with {relay or remote.host} in the last three minutes"
            problems.append(HopProblem(symptom, "`overweave doctor` says why"))
    ends = (side.vtep, remote.vtep) if outgoing else (remote.vtep, side.vtep)
    problems += check_firewall_drops(side, *ends, side.port, INTERFACE, outgoing=outgoing)
    problems += () if outgoing else check_vxlan_socket(bridge)
    return build_link_hop(
        HopKind.TUNNEL, space, link, description, [*details, f"MTU {link.mtu}"], problems, VXLAN_OVERHEAD
    )


def _build_tunnel_underlay_hop(side: PathHost, remote: PathHost, *, outgoing: bool) -> Iterator[Hop]:
    """Yield the trace's hop for the interface of host ``side`` that carries WireGuard's encrypted packets
    to or from ``remote``. Yield nothing if that peer's endpoint is unknown.

    The hop is exempt from packet capture, which can't tell encrypted packets apart, and from the MTU
    check, because the kernel fragments them.
    """
    peer, running = side.tunnel.find_peer_for(remote.vtep), side.tunnel.running
    route = side.below.get(peer.at) if peer else None
    if peer is None or running is None or route is None:
        return
    space = get_host_namespace(side)
    description = (
        f"the interface of {side.host}: only the encrypted packet {'leaves' if outgoing else 'arrives'} here"
    )
    link = side.own.link(route.device) if side.own else None
    if link is None:
        problem = HopProblem(f"no route to {peer.at}", f"see `ip route get {peer.at}` on {side.host}")
        yield Hop(HopKind.UNDERLAY, space, "(none)", description, (), (problem,))
        return
    port = parse_uint(peer.endpoint.rpartition(":")[2]) or 0
    problems = list(check_link_up(link, space))
    if outgoing:
        problems += check_firewall_drops(side, route.source, peer.at, port, link.name, outgoing=True)
    elif not side.tunnel.has_session(peer):
        # Rules that drop a first packet still let in the answers to this host's own.
        problems += check_firewall_drops(side, peer.at, route.source, running.port, link.name, outgoing=False)
    details = (f"{'to' if outgoing else 'from'} {peer.at}", f"UDP {port}", f"MTU {link.mtu}")
    yield Hop(HopKind.UNDERLAY, space, link.name, description, details, tuple(problems))
