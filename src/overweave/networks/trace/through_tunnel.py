"""Hops between hosts with an encrypted tunnel: its interface, and the one below it, at both ends. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.model import VXLAN_OVERHEAD
from overweave.core.printable import one_line
from overweave.remote.facts.parsing import number
from overweave.remote.facts.tunnel import INTERFACE

from .between_hosts import dropped, no_socket
from .ends import Switch, down, link_hop, own_space
from .facts import Side
from .model import Hop, Kind, Problem

REPAIR = "`fab repair` starts the tunnel again"


def hops(near: Switch, far: Switch) -> list[Hop]:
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
