"""Hops between hosts: the vxlan device, the entries that it follows, and the hosts' interfaces. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import ip_address, ip_interface

from overweave.core.ip import is_ipv6, vxlan_overhead
from overweave.core.model import VXLAN_OVERHEAD
from overweave.core.printable import one_line
from overweave.remote.facts.namespaces import Link
from overweave.remote.facts.parsing import number
from overweave.remote.facts.tunnel import INTERFACE
from overweave.remote.firewall.evaluate import drops
from overweave.remote.firewall.remedy import managed_by, remedy
from overweave.remote.firewall.rules import Packet

from .ends import End, Switch, down, enter, link_hop, own_space, plain, unplugged
from .facts import RouteTo, Side
from .model import Hop, Kind, Network, Problem

REFUSED_BY = {
    "Invalid argument": "a blackhole route",
    "No route to host": "an unreachable route",
    "Permission denied": "a prohibit route",
}
"""The kernel's errors for routes that drop packets on purpose."""


def vxlan(at: Switch, far: Switch, network: Network, *, first: bool) -> Hop:
    """The device that encapsulates frames (``first``) or decapsulates them."""
    what = (
        "packs the frame into UDP, marked with the network's VNI"
        if first
        else "unpacks the frame, where it knows the VNI"
    )
    link, other = at.vxlan, far.vxlan
    if link is None:
        seen = "there is no vxlan device of this network here"
        fix = f"disconnect and connect the container, or restart the engine of {at.space.host}"
        return Hop(Kind.VXLAN, at.space, "(none)", what, (), (Problem(seen, fix),))
    problems = [*down(link, at.space), *unplugged(link, at)]
    if not link.up:
        # The kernel deletes them all, even permanent ones.
        seen = f"{link.name} is down, and its neighbour entries went with it"
        problems[0] = replace(problems[0], seen=seen)
    if not first and other and (link.vni, link.port) != (other.vni, other.port):
        problems.append(
            Problem(
                f"VNI {link.vni}, UDP {link.port}; {far.space.host} sends VNI {other.vni}, UDP {other.port}",
                f"recreate {network.name}, or restart the engine whose device is left over",
            )
        )
    shows = [f"VNI {link.vni}", f"UDP {link.port}", f"MTU {link.mtu}", f"in {link.master or 'no bridge'}"]
    return link_hop(Kind.VXLAN, at.space, link, what, shows, problems)


def neighbour(at: Switch, target: End) -> Hop:
    """The entry that answers ARP in place of the far container."""
    address, mac = target.endpoint.address, target.endpoint.mac
    what = f"who has {address}? The vxlan device answers from this entry, no broadcast goes out"
    entries = [n for n in at.namespace.neighbours if n.address == address and n.mac] if at.namespace else []
    fix = enter(at.space, f"ip neigh replace {address} lladdr {mac} dev {_device(at)} nud permanent")
    problems = []
    if not entries:
        problems.append(
            Problem(f"there is no entry for {address}: {at.space.host} does not know its MAC", fix)
        )
    elif entries[0].mac != mac:
        problems.append(Problem(f"the entry says {entries[0].mac}, but {target.label} has {mac}", fix))
    shows = (entries[0].mac, "permanent" if entries[0].permanent else "learned") if entries else ()
    return Hop(Kind.NEIGHBOUR, at.space, address, what, shows, tuple(problems))


def forwarding(at: Switch, target: End, vtep: str, known: Mapping[str, str]) -> Hop:
    """The entry that names the far host. ``known`` are names of hosts by address."""
    mac = target.endpoint.mac
    what = "which host has that MAC? This entry names its VTEP, the other end of the tunnel"
    entries = at.namespace.forwarding if at.namespace else ()
    matching = [entry for entry in entries if entry.mac == mac and entry.vtep]
    vteps = sorted({entry.vtep for entry in matching})
    wrong = [v for v in vteps if v not in target.side.addresses and v != vtep]
    fix = enter(at.space, f"bridge fdb replace {mac} dev {_device(at)} dst {vtep} self permanent")
    problems = []
    if not vteps:
        problems.append(Problem(f"there is no entry for {mac}: the frame has nowhere to go", fix))
    elif wrong:
        leads = ", ".join(f"{v} ({known[v]})" if v in known else v for v in wrong)
        seen = f"the entry points to {leads}, but {target.container.name} is on {target.side.host} ({vtep})"
        if len(vteps) > len(wrong):
            fix = enter(at.space, f"bridge fdb del {mac} dev {_device(at)} dst {wrong[0]} self")
        problems.append(Problem(seen, fix))
    elif not any(entry.permanent for entry in matching):
        seen = "the entry was learned from a packet and expires after minutes; the engine made none"
        problems.append(Problem(seen, fix))
    shows = [f"-> {v} ({known[v]})" if v in known else f"-> {v}" for v in vteps]
    return Hop(Kind.FORWARDING, at.space, mac, what, tuple(shows), tuple(problems))


def leaving(side: Side, far: Side, vtep: str) -> Hop:
    """The host's own interface, by which the UDP packet leaves."""
    space = own_space(side)
    what = f"the interface of {side.host}: the UDP packet leaves by the route to {vtep}"
    route = side.routes.get(vtep) or RouteTo("", "", "", problem="the host was not asked")
    if route.problem or route.local:
        seen = f"no route to {vtep}: the kernel says {route.problem}"
        if route.problem in REFUSED_BY:
            seen = f"{REFUSED_BY[route.problem]} drops what goes to {vtep}"
        if route.local:
            seen = f"{vtep} is an address of {side.host} itself, and should be one of {far.host}"
        fix = f"`ip route get {vtep}` on {side.host} must name an interface; see `ip route show table all`"
        return Hop(Kind.UNDERLAY, space, "(none)", what, (), (Problem(seen, fix),))
    link = side.own.link(route.device) if side.own else None
    if link is None:
        seen = f"the route goes by {route.device}, which does not exist"
        fix = f"see `ip link` on {side.host}"
        return Hop(Kind.UNDERLAY, space, route.device, what, (), (Problem(seen, fix),))
    by = f"by the gateway {route.gateway}" if route.gateway else "on the same link"
    problems = [
        *down(link, space),
        *dropped(side, route.source, vtep, side.port, link.name, outgoing=True),
    ]
    shows = [f"from {route.source}", by, f"MTU {link.mtu}"]
    return link_hop(Kind.UNDERLAY, space, link, what, shows, problems, vxlan_overhead(vtep))


def arriving(at: Switch, sender: str, vtep: str) -> Hop:
    """The far host's own interface, and its UDP socket. ``sender`` is the address that packets come from."""
    side = at.side
    space = own_space(side)
    what = f"the interface of {side.host}: its kernel takes UDP {side.port} for the vxlan device"
    link = next((x for x in side.links if vtep in plain(_of_family(x, vtep))), None)
    if link is None:
        seen = f"{side.host} does not have the address {vtep} that its engine advertises"
        fix = "deploy with the right `advertise` for it in the inventory"
        return Hop(Kind.UNDERLAY, space, "(none)", what, (), (Problem(seen, fix),))
    problems = [*down(link, space), *no_socket(at)]
    problems += dropped(side, sender, vtep, side.port, link.name, outgoing=False) if sender else ()
    shows = [
        *_of_family(link, vtep)[:2],
        f"UDP {side.port} {'open' if side.port in side.listens else 'closed'}",
    ]
    return link_hop(
        Kind.UNDERLAY, space, link, what, [*shows, f"MTU {link.mtu}"], problems, vxlan_overhead(vtep)
    )


def no_socket(at: Switch) -> Iterator[Problem]:
    # A vxlan device that is down has no socket; its own hop reports that.
    if at.side.port not in at.side.listens and at.vxlan and at.vxlan.up:
        fix = f"restart the engine of {at.side.host}, or recreate the network"
        yield Problem(f"no socket takes UDP {at.side.port}", fix)


def dropped(
    side: Side, source: str, target: str, number: int, interface: str, *, outgoing: bool
) -> Iterator[Problem]:
    """Rules of a host's firewall that are certain to drop the UDP packet."""
    try:
        packet = Packet("udp", ip_address(source), ip_address(target), number, interface, outgoing)
    except ValueError:
        return
    own_address, other = (source, target) if outgoing else (target, source)
    own = next(
        (a for x in side.links for a in _of_family(x, source) if plain((a,)) == (own_address,)), own_address
    )
    for drop in drops(side.firewall.tables, packet):
        if drop.certain:
            rule = f"the policy of {one_line(drop.chain.name, 60)}"
            if drop.rule:
                rule = f"`{one_line(drop.rule.text, 200)}`"
            fix = remedy(drop, [packet], own=ip_interface(own), firewall=side.firewall)
            yield Problem(
                f"{rule} ({managed_by(drop)}) drops UDP {number} {'to' if outgoing else 'from'} {other}",
                f"`{fix}` on {side.host}",
            )


def _of_family(link: Link, address: str) -> tuple[str, ...]:
    return link.addresses6 if is_ipv6(address) else link.addresses


def _device(at: Switch) -> str:
    return at.vxlan.name if at.vxlan else "vxlan0"


REPAIR = "`fab repair` starts the tunnel again"


def through_tunnel(near: Switch, far: Switch) -> list[Hop]:
    """The encrypted tunnel's interface, and the one below it, at both ends."""
    return [
        _interface(near, far.side, outgoing=True),
        *_underlay_hop(near.side, far.side, outgoing=True),
        *_underlay_hop(far.side, near.side, outgoing=False),
        _interface(far, near.side, outgoing=False),
    ]


def _interface(at: Switch, other: Side, *, outgoing: bool) -> Hop:
    side, space, tunnel = at.side, own_space(at.side), at.side.tunnel
    what = (
        f"WireGuard encrypts the UDP packet for the peer that has {other.vtep}"
        if outgoing
        else f"WireGuard decrypts it, if it comes from the peer that has {other.vtep}"
    )
    link = side.own.link(INTERFACE) if side.own else None
    if link is None or not link.up:
        fix = REPAIR if tunnel.settings else "`fab deploy-overlay` installs it"
        return Hop(Kind.TUNNEL, space, INTERFACE, what, (), (Problem("the tunnel is down", fix),))
    shows, problems = [], []
    if outgoing and (route := side.routes.get(other.vtep)) and route.device != INTERFACE:
        goes = f"goes by {route.device}, past the tunnel" if route.device else "is missing"
        problems.append(Problem(f"the route to {other.vtep} {goes}", "`fab deploy-overlay` writes it again"))
    peer = tunnel.peer_for(other.vtep)
    if peer is None:
        problems.append(Problem(f"no peer has {other.vtep}", "`fab deploy-overlay` connects the tunnels"))
    else:
        entry = next((entry for entry in tunnel.entries if entry.key == peer.key), None)
        relay = one_line(entry.host, 60) if entry and entry.advertised[0] != other.vtep else ""
        shows.append(f"through {relay}" if relay else f"peer {other.host}")
        if tunnel.answers(peer):
            shows.append(f"handshake {max(0, tunnel.now - peer.handshake)} s ago")
        else:
            seen = f"no handshake with {relay or other.host} in the last three minutes"
            problems.append(Problem(seen, "`fab doctor` says why"))
    ends = (side.vtep, other.vtep) if outgoing else (other.vtep, side.vtep)
    problems += dropped(side, *ends, side.port, INTERFACE, outgoing=outgoing)
    problems += () if outgoing else no_socket(at)
    return link_hop(Kind.TUNNEL, space, link, what, [*shows, f"MTU {link.mtu}"], problems, VXLAN_OVERHEAD)


def _underlay_hop(side: Side, other: Side, *, outgoing: bool) -> Iterator[Hop]:
    """None where the tunnel does not know its peer's address. The hop has no index and no MTU: a capture
    can't tell encrypted packets apart, and the kernel splits those that are too large."""
    peer, running = side.tunnel.peer_for(other.vtep), side.tunnel.running
    route = side.below.get(peer.at) if peer else None
    if peer is None or running is None or route is None:
        return
    space = own_space(side)
    what = (
        f"the interface of {side.host}: only the encrypted packet {'leaves' if outgoing else 'arrives'} here"
    )
    link = side.own.link(route.device) if side.own else None
    if link is None:
        problem = Problem(f"no route to {peer.at}", f"see `ip route get {peer.at}` on {side.host}")
        yield Hop(Kind.UNDERLAY, space, "(none)", what, (), (problem,))
        return
    port = number(peer.endpoint.rpartition(":")[2]) or 0
    problems = list(down(link, space))
    if outgoing:
        problems += dropped(side, route.source, peer.at, port, link.name, outgoing=True)
    elif not side.tunnel.answers(peer):
        # Rules that drop a first packet still let in the answers to this host's own.
        problems += dropped(side, peer.at, route.source, running.port, link.name, outgoing=False)
    shows = (f"{'to' if outgoing else 'from'} {peer.at}", f"UDP {port}", f"MTU {link.mtu}")
    yield Hop(Kind.UNDERLAY, space, link.name, what, shows, tuple(problems))
