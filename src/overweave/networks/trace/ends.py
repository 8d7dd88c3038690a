"""Finds the links of a path on a host: the interface of each container, and the bridge. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface

from overweave.core.frozen import frozen
from overweave.remote.facts.containers import ContainerFact, Endpoint
from overweave.remote.facts.namespaces import FOLDER, Link, Namespace

from .facts import Side
from .model import Hop, Kind, Network, Problem, Space

TUNNELS = frozenset(
    {"tun", "wireguard", "ovpn", "ovpn-dco", "ppp", "xfrm", "vti", "gre", "gretap", "ipip", "ip6tnl", "sit"}
)
"""Kinds of links."""


@frozen
class End:
    """A container on the common network, and its host."""

    container: ContainerFact
    endpoint: Endpoint
    side: Side

    @property
    def label(self) -> str:
        return f"{self.container.name} on {self.container.host}"

    @property
    def sandbox(self) -> Namespace | None:
        return self.side.sandboxes.get(self.container.id)

    @property
    def link(self) -> Link | None:
        """The interface on the common network: by its MAC, else by its address."""
        endpoint = self.endpoint
        return self.sandbox.interface(endpoint.mac, endpoint.address) if self.sandbox else None


@frozen
class Switch:
    """The bridge of a network on a host, and the namespace that it is in."""

    side: Side
    space: Space
    namespace: Namespace | None
    name: str

    @property
    def link(self) -> Link | None:
        return self.namespace.link(self.name) if self.namespace else None

    def port(self, end: End) -> Link | None:
        """The other end of a container's veth pair."""
        eth = end.link
        return self.namespace.other_end(eth) if self.namespace and eth else None

    @property
    def vxlan(self) -> Link | None:
        """The vxlan device in the bridge, else the only one in the namespace."""
        devices = self.namespace.vxlans() if self.namespace else ()
        return next((v for v in devices if v.master == self.name), devices[0] if len(devices) == 1 else None)


def own_space(side: Side) -> Space:
    return Space(side.host, "the host's own network", "", side.own.inode if side.own else 0)


def sandbox_space(end: End) -> Space:
    inode = end.sandbox.inode if end.sandbox else 0
    return Space(end.side.host, f"sandbox of {end.container.name}", end.container.sandbox, inode)


def switch(side: Side, network: Network, endpoint: Endpoint) -> Switch:
    """A network with several subnets has several bridges: take the one for this container's ``endpoint``."""
    if network.driver != "overlay":
        gateways = (
            b.name for b in side.links if b.kind == "bridge" and endpoint.gateway in plain(b.addresses)
        )
        return Switch(side, own_space(side), side.own, next(gateways, f"br-{network.id[:12]}"))
    namespace = side.overlay
    if namespace is None:
        return Switch(side, Space(side.host, f"overlay of {network.name}", "", 0), None, "br0")
    space = Space(side.host, f"overlay {namespace.name}", f"{FOLDER}/{namespace.name}", namespace.inode)
    bridges = [link for link in namespace.links if link.kind == "bridge"]
    of_subnet = (b for b in bridges if any(_within(endpoint.address, a) for a in b.addresses))
    bridge = next(of_subnet, None) or (bridges[0] if bridges else None)
    return Switch(side, space, namespace, bridge.name if bridge else "br0")


def enter(space: Space, command: str) -> str:
    inside = f"nsenter --net={space.path} {command}" if space.path else command
    return f"`{inside}` on {space.host}"


def link_hop(
    kind: Kind,
    space: Space,
    link: Link,
    what: str,
    shows: list[str],
    problems: list[Problem],
    overhead: int = 0,
) -> Hop:
    state = [] if link.up else ["DOWN"]
    hop = Hop(kind, space, link.name, what, (*shows, *state), tuple(problems), link.index, link.mtu, overhead)
    return replace(hop, tunnel=link.kind in TUNNELS)


def down(link: Link, space: Space, *, carrier: bool = True) -> Iterator[Problem]:
    if not link.up:
        yield Problem(f"{link.name} is down", enter(space, f"ip link set {link.name} up"))
    elif carrier and not link.carrier:
        yield Problem(f"{link.name} has no carrier: its other end is down or gone", "bring its other end up")


def unplugged(link: Link, at: Switch) -> Iterator[Problem]:
    if link.master != at.name:
        into = f"into {link.master}" if link.master else "into nothing"
        yield Problem(
            f"{link.name} is plugged {into}, not into {at.name}",
            enter(at.space, f"ip link set {link.name} master {at.name}"),
        )


def plain(addresses: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(a.partition("/")[0] for a in addresses)


def _within(address: str, network: str) -> bool:
    try:
        return IPv4Address(address) in IPv4Interface(network).network
    except ValueError:
        return False
