"""Does each host send from the address by which the others know it?

An overlay's device has no address of its own: the route to a peer decides. The peer's kernel drops frames
that come from another address than its row for that container has (vxlan_snoop in drivers/net/vxlan).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address

from overweave.core.findings import Finding, warning
from overweave.overlay.addresses import addresses
from overweave.overlay.swarm_mode.endpoints import routers
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.interfaces import Interfaces, Route
from overweave.remote.steps import some


def of_frames(facts: FleetFacts) -> list[Finding]:
    """Only warnings: rules for routing or NAT may set right what the main table says."""
    if facts.fleet.tunnel:
        return []
    own = {name: advertise.address for name, advertise in addresses(facts)[0].items()}
    names = {IPv4Address(address): name for name, address in (own | routers(facts)).items()}
    peers = sorted(names)
    findings = []
    for name, address in own.items():
        interfaces = facts.hosts[name].interfaces
        for route in interfaces.routes:
            source = _source(interfaces, route)
            if source in ("", address):
                continue
            if wrong := [peer for peer in _reached_by(interfaces, route, peers) if names[peer] != name]:
                way = f"{f'via {route.router} ' if route.router else ''}dev {route.interface} src {address}"
                findings.append(
                    warning(
                        "addresses.source",
                        f"it sends to {some(names[peer] for peer in wrong)} from {source}, "
                        f"and is known by {address}",
                        matters="their kernels drop its VXLAN frames (moby/moby#37536)",
                        fix=f"`for to in {' '.join(map(str, wrong))}; do ip route replace $to {way}; done` "
                        "there, and keep these routes in its network settings",
                        host=name,
                    )
                )
    return findings


def _source(interfaces: Interfaces, route: Route) -> str:
    """The route's own, else the first address beside its router; "" if that does not tell."""
    interface = interfaces.named(route.interface)
    beside = (
        a for a in (interface.addresses if interface else ()) if route.router and route.router in a.network
    )
    return route.source or next((str(address.ip) for address in beside), "")


def _reached_by(interfaces: Interfaces, route: Route, peers: Sequence[IPv4Address]) -> Iterator[IPv4Address]:
    """``peers`` are sorted, so that all of a narrower route are passed at once."""
    at = bisect_left(peers, route.destination.network_address)
    while at < len(peers) and peers[at] in route.destination:
        way = interfaces.way(peers[at]) or route
        if way is route:
            yield peers[at]
        at = at + 1 if way is route else bisect_right(peers, way.destination.broadcast_address)
