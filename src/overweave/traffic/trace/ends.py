"""Finds the links of a path on a host: the interface of each container, and the bridge. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface
from posixpath import basename

from overweave.agent.model.docker_insides import NETWORK_BRIDGE, OVERLAY_BRIDGE
from overweave.core.frozen import frozen
from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact
from overweave.remote.facts.net.namespaces import Link, Namespace

from .facts import PathHost
from .model import Hop, HopKind, HopProblem, NamespaceRef, TracedNetwork

TUNNEL_LINK_KINDS = frozenset(
    {"tun", "wireguard", "ovpn", "ovpn-dco", "ppp", "xfrm", "vti", "gre", "gretap", "ipip", "ip6tnl", "sit"}
)


@frozen
class PathEnd:
    """The source or the target of a traced path: a container, its endpoint on the traced network, and its
    host's state (``side``)."""

    container: ContainerFact
    endpoint: ContainerEndpoint
    side: PathHost

    @property
    def label(self) -> str:
        """The container as reports name it: ``NAME on HOST``."""
        return f"{self.container.name} on {self.container.host}"

    @property
    def sandbox(self) -> Namespace | None:
        """The container's network namespace, or None if it was not found."""
        return self.side.sandboxes.get(self.container.id)

    @property
    def link(self) -> Link | None:
        """The container's interface on the traced network, found by its MAC or else by its address. None if
        it is missing."""
        endpoint = self.endpoint
        return self.sandbox.interface(endpoint.mac, endpoint.address) if self.sandbox else None


@frozen
class HostBridge:
    """The bridge of a network on a host, and the namespace that it is in."""

    side: PathHost
    space: NamespaceRef
    namespace: Namespace | None
    name: str

    @property
    def link(self) -> Link | None:
        """The bridge's device, or None if it does not exist."""
        return self.namespace.link(self.name) if self.namespace else None

    def is_unseen(self, end: PathEnd) -> bool:
        """Return whether an overlay's namespace was not found although it is there: the container's veth pair
        would have ended with it."""
        return self.namespace is None and self.space != get_host_namespace(self.side) and end.link is not None

    def find_veth_peer(self, end: PathEnd) -> Link | None:
        """Return the bridge's end of a container's veth pair."""
        eth = end.link
        return self.namespace.other_end(eth) if self.namespace and eth else None

    @property
    def vxlan(self) -> Link | None:
        """The vxlan device that is attached to the bridge, or else the namespace's only vxlan device, or
        else None."""
        devices = self.namespace.vxlans() if self.namespace else ()
        return next((v for v in devices if v.master == self.name), devices[0] if len(devices) == 1 else None)


def get_host_namespace(side: PathHost) -> NamespaceRef:
    return NamespaceRef(side.host, "the host's own network", "", side.own.inode if side.own else 0)


def get_sandbox_namespace(end: PathEnd) -> NamespaceRef:
    """Return a reference to the container's network namespace."""
    inode = end.sandbox.inode if end.sandbox else 0
    return NamespaceRef(end.side.host, f"sandbox of {end.container.name}", end.container.sandbox, inode)


def find_bridge(side: PathHost, network: TracedNetwork, endpoint: ContainerEndpoint) -> HostBridge:
    """Return a network's bridge on a host. A network with several subnets has several bridges, and the
    container's ``endpoint`` selects one."""
    if network.driver != "overlay":
        gateways = (
            b.name
            for b in side.links
            if b.kind == "bridge"
            and (
                endpoint.gateway in strip_prefix_lengths(b.addresses)
                # A container has no gateway on an internal network.
                or (not endpoint.gateway and any(_is_in_subnet(endpoint.address, a) for a in b.addresses))
            )
        )
        return HostBridge(
            side, get_host_namespace(side), side.own, next(gateways, NETWORK_BRIDGE.format(network.id))
        )
    namespace = side.overlay
    if namespace is None:
        return HostBridge(
            side, NamespaceRef(side.host, f"overlay of {network.name}", "", 0), None, OVERLAY_BRIDGE
        )
    space = NamespaceRef(side.host, f"overlay {basename(namespace.name)}", namespace.path, namespace.inode)
    bridges = [link for link in namespace.links if link.kind == "bridge"]
    of_subnet = (b for b in bridges if any(_is_in_subnet(endpoint.address, a) for a in b.addresses))
    bridge = next(of_subnet, None) or (bridges[0] if bridges else None)
    return HostBridge(side, space, namespace, bridge.name if bridge else OVERLAY_BRIDGE)


def format_namespace_command(space: NamespaceRef, command: str) -> str:
    """Return the text that tells a user to run a command in a namespace on its host."""
    inside = f"nsenter --net={space.path} {command}" if space.path else command
    return f"`{inside}` on {space.host}"


def build_link_hop(
    kind: HopKind,
    space: NamespaceRef,
    link: Link,
    description: str,
    details: list[str],
    problems: list[HopProblem],
    overhead: int = 0,
) -> Hop:
    """Return the trace's hop for a network device. ``overhead`` is the bytes of encapsulation around a
    container's packet there."""
    state = [] if link.up else ["DOWN"]
    hop = Hop(
        kind,
        space,
        link.name,
        description,
        (*details, *state),
        tuple(problems),
        link.index,
        link.mtu,
        overhead,
    )
    return replace(hop, tunnel=link.kind in TUNNEL_LINK_KINDS)


def check_link_up(link: Link, space: NamespaceRef, *, carrier: bool = True) -> Iterator[HopProblem]:
    """Yield a problem if the device is down, or if it has no carrier and ``carrier`` requires one."""
    if not link.up:
        yield HopProblem(
            f"{link.name} is down", format_namespace_command(space, f"ip link set {link.name} up")
        )
    elif carrier and not link.carrier:
        yield HopProblem(
            f"{link.name} has no carrier: its other end is down or gone", "bring its other end up"
        )


def check_link_in_bridge(link: Link, bridge: HostBridge) -> Iterator[HopProblem]:
    if link.master != bridge.name:
        into = f"into {link.master}" if link.master else "into nothing"
        yield HopProblem(
            f"{link.name} is plugged {into}, not into {bridge.name}",
            format_namespace_command(bridge.space, f"ip link set {link.name} master {bridge.name}"),
        )


def strip_prefix_lengths(addresses: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(a.partition("/")[0] for a in addresses)


def _is_in_subnet(address: str, network: str) -> bool:
    try:
        return IPv4Address(address) in IPv4Interface(network).network
    except ValueError:
        return False
