"""The network namespaces of a host, with their links, neighbours, FDB entries and routes."""

from __future__ import annotations

import json
import posixpath
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cached_property
from ipaddress import IPv4Address
from typing import Any

from overweave.agent.model.docker_insides import DOCKER_NETNS_FOLDER
from overweave.core.command import CommandResult, Query, query_script
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.printable import to_safe_line
from overweave.core.render import read_bundled_script

from .overlay_namespaces import FIND_OVERLAYS_SCRIPT, OverlayMount

HOST_NAMESPACE = "host"
"""The name of the host's own namespace."""
ALL_OVERLAYS = "overlay:"
"""Asks for the namespaces of all overlays, or with a network's ID after it for those of that one."""


@frozen
class Link:
    """A network device in a network namespace.

    - ``kind``: the device type, such as ``vxlan``, ``bridge`` or ``veth``; "" for hardware.
    - ``peer``: the index of the other end of a veth pair, which may be in another namespace.
    - ``vni``, ``port``, ``local``: the VXLAN ID, UDP port and local address, which only VXLAN devices have.
    - ``addresses``: the IPv4 addresses in CIDR form.
    - ``sent``, ``received``: the packet counters.
    - ``addresses6``: the IPv6 addresses of global scope.
    """

    name: str
    index: int
    kind: str
    mac: str
    mtu: int
    up: bool
    carrier: bool
    master: str
    peer: int
    vni: int
    port: int
    local: str
    addresses: tuple[str, ...]
    sent: int
    received: int
    addresses6: tuple[str, ...] = ()


@frozen
class Neighbour:
    """An entry of a namespace's neighbour table, which maps an IP address to a MAC."""

    address: str
    mac: str
    device: str
    permanent: bool


@frozen
class FdbEntry:
    """An entry of the forwarding database of a bridge or VXLAN device.

    - ``vtep``: the address of the host to which packets for ``mac`` go; "" in the entry of a local link.
    """

    mac: str
    device: str
    vtep: str
    permanent: bool


@frozen
class NamespaceRoute:
    """A route in a network namespace.

    ``destination`` is in CIDR form, or ``default``. ``gateway`` is "" if the destination is on the
    link.
    """

    destination: str
    gateway: str
    device: str
    source: str


@frozen
class Namespace:
    """A network namespace with its links, neighbours, FDB entries and routes.

    - ``name``: its path, or the rest of that if it is in `DOCKER_NETNS_FOLDER`.
    - ``inode``: what identifies a namespace, which may have several paths.
    - ``network``: of an overlay's, the start of the network's ID, or "" if that is unknown; else None.
    """

    name: str
    inode: int
    links: tuple[Link, ...]
    neighbours: tuple[Neighbour, ...]
    forwarding: tuple[FdbEntry, ...]
    routes: tuple[NamespaceRoute, ...]
    network: str | None = None

    @property
    def path(self) -> str:
        return get_namespace_path(self.name)

    @property
    def is_overlay(self) -> bool:
        return self.network is not None

    def belongs_to(self, network_id: str) -> bool:
        """Return whether this is a namespace of the overlay with this ID."""
        return OverlayMount(self.path, self.network or "").belongs_to(network_id)

    def link(self, name: str) -> Link | None:
        """Return the link with this name, or None."""
        return next((link for link in self.links if link.name == name), None)

    def vxlans(self) -> tuple[Link, ...]:
        """Return the VXLAN devices of the namespace."""
        return tuple(link for link in self.links if link.kind == "vxlan")

    def interface(self, mac: str, address: str) -> Link | None:
        """Return the link of an endpoint, found by its MAC or else by its IPv4 address."""
        by_mac = (link for link in self.links if mac and link.mac == mac)
        by_address = (link for link in self.links if address in (a.partition("/")[0] for a in link.addresses))
        return next(by_mac, None) or next(by_address, None)

    def other_end(self, link: Link) -> Link | None:
        """Return the other end of a veth pair, if it is in this namespace. An index is unique only in its
        namespace, so both ends must name each other."""
        return next((x for x in self.links if x.index == link.peer and x.peer == link.index), None)

    @property
    def bridged(self) -> bool:
        """Whether every veth device in the namespace is attached to a bridge. A container with a detached
        veth is cut off, and triggers no neighbour lookups."""
        return all(link.master for link in self.links if link.kind == "veth")

    def knows(self, address: str) -> bool:
        """Whether there is a neighbour entry for a container's address."""
        return self.next_hop(address) in self._mac_by_address

    def next_hop(self, address: str) -> str:
        """Return the gateway of the most specific route to an IPv4 address, or the address itself if there is
        none. The default route is ignored."""
        number = int(IPv4Address(address)) if self._gateways_by_prefix else 0
        candidates = (
            gateways.get(number >> host_bits) for host_bits, gateways in self._gateways_by_prefix.items()
        )
        return next(filter(None, candidates), address)

    @cached_property
    def _gateways_by_prefix(self) -> dict[int, dict[int, str]]:
        """The gateways of the routes, keyed by the number of host bits and then by the prefix. The most
        specific come first."""
        by_bits: dict[int, dict[int, str]] = {}
        for route in self.routes:
            for destination in parse_ipv4_subnets([route.destination]) if route.gateway else ():
                host_bits = 32 - destination.prefixlen
                by_bits.setdefault(host_bits, {})[int(destination.network_address) >> host_bits] = (
                    route.gateway
                )
        return dict(sorted(by_bits.items()))

    @cached_property
    def _mac_by_address(self) -> dict[str, str]:
        """The neighbour table as a map from IP address to MAC."""
        return {n.address: n.mac for n in self.neighbours if n.mac}

    @cached_property
    def _vtep_by_mac(self) -> dict[str, str]:
        """The remote host address (VTEP) for each MAC in the forwarding database."""
        return {f.mac: f.vtep for f in self.forwarding if f.vtep}

    def only(self, device: str) -> Namespace:
        """Return a copy that has only one device, with its neighbours, FDB entries and routes."""
        return replace(
            self,
            links=tuple(link for link in self.links if link.name == device),
            neighbours=tuple(entry for entry in self.neighbours if entry.device == device),
            forwarding=tuple(entry for entry in self.forwarding if entry.device == device),
            routes=tuple(entry for entry in self.routes if entry.device == device),
        )

    def vtep_of(self, address: str, mac: str = "") -> str:
        """Return the address of the host (VTEP) to which packets for the container at ``address`` go, or
        "" without an FDB entry.

        The container's MAC is taken from the neighbour table, with ``mac`` as the fallback. A missing
        neighbour entry does not stop traffic: containers use their cached MAC, and the engine restores the
        entry at the next ARP request (measured with Docker 20.10).
        """
        return self._vtep_by_mac.get(self._mac_by_address.get(self.next_hop(address), mac), "")


@frozen
class NamespaceQuery:
    """A command that inspects network namespaces, and the random delimiter (``mark``) between the parts of
    its output."""

    query: Query
    mark: str


def build_namespace_query(*patterns: str, links_only: bool = False) -> NamespaceQuery:
    """Build the command that lists the links, neighbours, FDB entries and routes of network namespaces.

    Each of ``patterns`` is a name or glob in Docker's netns directory, a path, `ALL_OVERLAYS`, or "" for the
    host's own namespace. With ``links_only``, only links and their addresses are listed, without counters.
    That starts a third as many processes, which matters with hundreds of namespaces.
    """
    mark = secrets.token_hex(16)
    parts = "links" if links_only else "all"
    script = f"{FIND_OVERLAYS_SCRIPT}folder={DOCKER_NETNS_FOLDER}\n"
    script += read_bundled_script("remote/facts/net/inspect-namespaces.sh")
    return NamespaceQuery(query_script(script, mark, parts, *patterns), mark)


def parse_host_namespaces(result: CommandResult, mark: str, host: str) -> dict[str, Namespace]:
    """Return a host's namespaces by name, as `parse_namespaces` does, but raise `OverweaveError` if the query
    failed or the host's own namespace is missing."""
    by_name = parse_namespaces(result, mark)
    if not result.ok or HOST_NAMESPACE not in by_name:
        reason = to_safe_line(result.stderr.strip(), 200) or "the host's own is not in the answer"
        raise OverweaveError(
            f"its network namespaces could not be inspected: {reason}",
            host=host,
            hint="is iproute2 4.17 or later there, and nsenter?",
        )
    return by_name


def parse_namespaces(result: CommandResult, mark: str) -> dict[str, Namespace]:
    """Parse the output of a `NamespaceQuery`, whose delimiter is ``mark``, into network namespaces by
    name. Namespaces that vanished during the query are left out."""
    parts = result.stdout.split(f"{mark}\n")
    by_name = {}
    for start in range(0, len(parts) - 5, 5):
        name, inode, network = _parse_header(parts[start])
        links, neighbours, forwarding, routes = (
            _parse_json_objects(part) for part in parts[start + 1 : start + 5]
        )
        # iproute2 prints an empty object for each link that a filter leaves out.
        links = [raw for raw in links if raw.get("ifname")]
        if not links:
            continue
        by_name[name] = Namespace(
            name=name,
            inode=inode,
            links=tuple(_parse_link(raw) for raw in links),
            neighbours=tuple(
                Neighbour(
                    _get_text(raw, "dst"),
                    _get_text(raw, "lladdr").lower(),
                    _get_text(raw, "dev"),
                    "PERMANENT" in _get_list(raw, "state"),
                )
                for raw in neighbours
            ),
            forwarding=tuple(
                FdbEntry(
                    _get_text(raw, "mac").lower(),
                    _get_text(raw, "ifname"),
                    _get_text(raw, "dst"),
                    raw.get("state") == "permanent",
                )
                for raw in forwarding
            ),
            routes=tuple(
                NamespaceRoute(
                    _get_text(raw, "dst"),
                    _get_text(raw, "gateway"),
                    _get_text(raw, "dev"),
                    _get_text(raw, "prefsrc"),
                )
                for raw in routes
            ),
            network=network,
        )
    return by_name


def get_namespace_path(name: str) -> str:
    """Return the path of the namespace with this `Namespace.name`."""
    return posixpath.join(DOCKER_NETNS_FOLDER, name)


def find_newest_namespace(namespaces: Mapping[str, Namespace], network_id: str) -> Namespace | None:
    """Return an overlay's current network namespace, which is listed last; None if none was found.

    There can be several, because an engine that is killed may leave one behind.
    """
    return next((n for n in reversed([*namespaces.values()]) if n.belongs_to(network_id)), None)


def _parse_header(part: str) -> tuple[str, int, str | None]:
    """Parse a namespace's header: NAME INODE, and for an overlay's a second line, "of NETWORK". A malformed
    inode reads as 0."""
    first, is_overlay, network = part.strip().partition("\nof")
    name, _, inode = first.rpartition(" ")
    number = int(inode) if inode.isascii() and inode.isdigit() else 0
    return to_safe_line(name, 200), number, to_safe_line(network.strip(), 100) if is_overlay else None


def _parse_json_objects(part: str) -> list[dict[str, Any]]:
    """Return the objects in a JSON list; none if the text is malformed."""
    try:
        value = json.loads(part.strip() or "[]")
    except (ValueError, RecursionError):
        return []
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []


def _parse_link(raw: Mapping[str, Any]) -> Link:
    info = _get_mapping(raw, "linkinfo")
    data = _get_mapping(info, "info_data")
    stats = _get_mapping(raw, "stats64") or _get_mapping(raw, "stats")
    flags = _get_list(raw, "flags")
    return Link(
        name=_get_text(raw, "ifname"),
        index=_get_int(raw, "ifindex"),
        kind=_get_text(info, "info_kind"),
        mac=_get_text(raw, "address").lower(),
        mtu=_get_int(raw, "mtu"),
        up="UP" in flags,
        carrier="LOWER_UP" in flags,
        master=_get_text(raw, "master"),
        peer=_get_int(raw, "link_index"),
        vni=_get_int(data, "id"),
        port=_get_int(data, "port"),
        local=_get_text(data, "local") or _get_text(data, "local6"),
        addresses=tuple(_parse_addresses(raw.get("addr_info"), "inet")),
        addresses6=tuple(_parse_addresses(raw.get("addr_info"), "inet6")),
        sent=_get_int(_get_mapping(stats, "tx"), "packets"),
        received=_get_int(_get_mapping(stats, "rx"), "packets"),
    )


def _parse_addresses(addr_info: object, family: str) -> Iterable[str]:
    """Yield a link's addresses of one family in CIDR form, from iproute2's JSON. Of IPv6, only global
    addresses count."""
    for raw in addr_info if isinstance(addr_info, list) else ():
        if not isinstance(raw, dict) or raw.get("family") != family:
            continue
        if family == "inet" or raw.get("scope") == "global":
            yield f"{_get_text(raw, 'local')}/{_get_int(raw, 'prefixlen')}"


def _get_mapping(raw: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    """Return the JSON object at ``key``; empty if it is missing or of another type."""
    value = raw.get(key)
    return value if isinstance(value, dict) else {}


def _get_list(raw: Mapping[str, Any], key: str) -> list[Any]:
    """Return the list at ``key``; empty if it is missing or of another type."""
    value = raw.get(key)
    return value if isinstance(value, list) else []


def _get_text(raw: Mapping[str, Any], key: str) -> str:
    """Return the string at ``key`` as one printable line; empty if it is missing or of another type."""
    value = raw.get(key)
    return to_safe_line(value, 100) if isinstance(value, str) else ""


def _get_int(raw: Mapping[str, Any], key: str) -> int:
    """Return the integer at ``key``; 0 if it is missing or of another type."""
    value = raw.get(key)
    return value if isinstance(value, int) and not isinstance(value, bool) else 0
