"""The network namespaces of a host, with their links, neighbours, FDB entries and routes.

The engine has one for each overlay that the host uses, with a name like ``3-8a3fc0d1e2``: an epoch, and the
first ten characters of the network's id. Each container also has one, whose name is twelve hex digits.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cached_property
from ipaddress import IPv4Address
from typing import Any

from overweave.core.command import Query, Result, query_script
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.ip import ipv4_networks
from overweave.core.printable import one_line
from overweave.core.render import script

HOST = "host"
"""The name of the host's own namespace."""
OVERLAYS = "[0-9]*-*"
"""Matches the namespaces of overlay networks."""
FOLDER = "/var/run/docker/netns"
"""Docker's folder of namespaces. Those of overlays are named by epoch and id, and sandboxes have random
names."""


@frozen
class Link:
    """A network device. ``kind`` is ``vxlan``, ``bridge``, ``veth``, … or "" for hardware.

    ``peer`` is the index of the other end of a veth pair, which may be in another namespace. Only vxlan
    devices have ``vni``, ``port`` (UDP) and ``local``. ``addresses`` are IPv4 in CIDR form, ``addresses6``
    the IPv6 ones of global scope.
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
    address: str
    mac: str
    device: str
    permanent: bool


@frozen
class FdbEntry:
    """Packets for ``mac`` go to the host with the address ``vtep``, which is "" in the entry of a local
    link."""

    mac: str
    device: str
    vtep: str
    permanent: bool


@frozen
class Route:
    """``destination`` is in CIDR form, or ``default``. ``gateway`` is "" if the destination is on the
    link."""

    destination: str
    gateway: str
    device: str
    source: str


@frozen
class Namespace:
    """``inode`` identifies a namespace, which may have several paths."""

    name: str
    inode: int
    links: tuple[Link, ...]
    neighbours: tuple[Neighbour, ...]
    forwarding: tuple[FdbEntry, ...]
    routes: tuple[Route, ...]

    def link(self, name: str) -> Link | None:
        return next((link for link in self.links if link.name == name), None)

    def vxlans(self) -> tuple[Link, ...]:
        return tuple(link for link in self.links if link.kind == "vxlan")

    def interface(self, mac: str, address: str) -> Link | None:
        """The link of an endpoint, found by its MAC or else by its IPv4 address."""
        by_mac = (link for link in self.links if mac and link.mac == mac)
        owned = (link for link in self.links if address in (a.partition("/")[0] for a in link.addresses))
        return next(by_mac, None) or next(owned, None)

    def other_end(self, link: Link) -> Link | None:
        """The other end of a veth pair, if it is in this namespace. An index is unique only in its namespace,
        so both ends must name each other."""
        return next((x for x in self.links if x.index == link.peer and x.peer == link.index), None)

    @property
    def bridged(self) -> bool:
        """Whether every container's veth pair is on a bridge. A container whose pair is not reaches nobody,
        and the kernel asks nobody for its neighbours."""
        return all(link.master for link in self.links if link.kind == "veth")

    def knows(self, address: str) -> bool:
        """Whether there is a neighbour entry for a container's address."""
        return self.next_hop(address) in self._macs

    def next_hop(self, address: str) -> str:
        """The gateway of the narrowest route to an IPv4 address, but for the default route; else itself."""
        number = int(IPv4Address(address)) if self._gateways else 0
        found = (gateways.get(number >> bits) for bits, gateways in self._gateways.items())
        return next(filter(None, found), address)

    @cached_property
    def _gateways(self) -> dict[int, dict[int, str]]:
        by_bits: dict[int, dict[int, str]] = {}
        for route in self.routes:
            for to in ipv4_networks([route.destination]) if route.gateway else ():
                bits = 32 - to.prefixlen
                by_bits.setdefault(bits, {})[int(to.network_address) >> bits] = route.gateway
        return dict(sorted(by_bits.items()))

    @cached_property
    def _macs(self) -> dict[str, str]:
        return {n.address: n.mac for n in self.neighbours if n.mac}

    @cached_property
    def _vteps(self) -> dict[str, str]:
        return {f.mac: f.vtep for f in self.forwarding if f.vtep}

    def only(self, device: str) -> Namespace:
        """With nothing but one link, and its entries and routes."""
        return replace(
            self,
            links=tuple(link for link in self.links if link.name == device),
            neighbours=tuple(one for one in self.neighbours if one.device == device),
            forwarding=tuple(one for one in self.forwarding if one.device == device),
            routes=tuple(one for one in self.routes if one.device == device),
        )

    def vtep_of(self, address: str, mac: str = "") -> str:
        """The address of the host to which packets for a container go, "" without an FDB entry.

        ``mac`` is that of the container, and is used if there is no neighbour entry. The engine writes a
        missing one again at the next ARP request (measured with Docker 20.10). Until then containers use the
        MAC that they know.
        """
        return self._vteps.get(self._macs.get(self.next_hop(address), mac), "")


@frozen
class NamespaceQuery:
    """A query for namespaces, and the mark that separates the parts of its answer."""

    query: Query
    mark: str


def ask(*wanted: str, links_only: bool = False) -> NamespaceQuery:
    """``wanted`` are names or patterns of namespaces in Docker's folder, paths, or "" for the host's own.

    ``links_only``: ask only for links and their addresses, without counters. That starts a third of the
    programs, which matters with hundreds of namespaces.
    """
    mark = secrets.token_hex(16)
    parts = "links" if links_only else "all"
    return NamespaceQuery(query_script(script("inspect-namespaces.sh"), mark, parts, *wanted), mark)


def all_of_host(result: Result, mark: str, host: str) -> dict[str, Namespace]:
    """Like `parse_namespaces`, but raises `OverweaveError` if the host's own namespace is missing."""
    by_name = parse_namespaces(result, mark)
    if not result.ok or HOST not in by_name:
        said = one_line(result.stderr.strip(), 200) or "the host's own is not in the answer"
        raise OverweaveError(
            f"its network namespaces could not be inspected: {said}",
            host=host,
            hint="is iproute2 4.17 or later there, and nsenter?",
        )
    return by_name


def parse_namespaces(result: Result, mark: str) -> dict[str, Namespace]:
    """The namespaces by name, without those that ended while the host listed them."""
    parts = result.stdout.split(f"{mark}\n")
    by_name = {}
    for at in range(0, len(parts) - 5, 5):
        name, inode = _title(parts[at])
        links, neighbours, forwarding, routes = (_objects(part) for part in parts[at + 1 : at + 5])
        # iproute2 prints an empty object for each link that a filter leaves out.
        links = [raw for raw in links if raw.get("ifname")]
        if not links:
            continue
        by_name[name] = Namespace(
            name=name,
            inode=inode,
            links=tuple(_link(raw) for raw in links),
            neighbours=tuple(
                Neighbour(
                    _text(raw, "dst"),
                    _text(raw, "lladdr").lower(),
                    _text(raw, "dev"),
                    "PERMANENT" in _list(raw, "state"),
                )
                for raw in neighbours
            ),
            forwarding=tuple(
                FdbEntry(
                    _text(raw, "mac").lower(),
                    _text(raw, "ifname"),
                    _text(raw, "dst"),
                    raw.get("state") == "permanent",
                )
                for raw in forwarding
            ),
            routes=tuple(
                Route(_text(raw, "dst"), _text(raw, "gateway"), _text(raw, "dev"), _text(raw, "prefsrc"))
                for raw in routes
            ),
        )
    return by_name


def pattern(network: str) -> str:
    """A pattern for the namespaces of an overlay by its id. It may match others, too: see `belongs`."""
    return f"*-{network[:6]}*"


def belongs(name: str, network: str) -> bool:
    """Whether a namespace in Docker's folder is that of the overlay with this id.

    libnetwork cuts the whole name to 12 characters (``osl.GenerateKey``), so a large epoch leaves less room
    for the id.
    """
    number, dash, rest = name.partition("-")
    return (
        bool(dash and rest) and number.isascii() and number.isdigit() and name == f"{number}-{network}"[:12]
    )


def epoch(name: str) -> int:
    """The number before the dash in the name of an overlay's namespace, -1 without one."""
    number = name.partition("-")[0]
    return int(number) if number.isascii() and number.isdigit() else -1


def newest(spaces: Mapping[str, Namespace], network: str) -> Namespace | None:
    """The newest namespace of a network, by its id. An engine that is killed may leave one, and gives the
    next one a higher epoch."""
    of_network = (space for name, space in spaces.items() if belongs(name, network))
    return max(of_network, key=lambda space: epoch(space.name), default=None)


def _title(part: str) -> tuple[str, int]:
    name, _, inode = part.strip().rpartition(" ")
    return one_line(name, 200), int(inode) if inode.isascii() and inode.isdigit() else 0


def _objects(part: str) -> list[dict[str, Any]]:
    try:
        value = json.loads(part.strip() or "[]")
    except (ValueError, RecursionError):
        return []
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []


def _link(raw: Mapping[str, Any]) -> Link:
    info = _map(raw, "linkinfo")
    data = _map(info, "info_data")
    stats = _map(raw, "stats64") or _map(raw, "stats")
    flags = _list(raw, "flags")
    return Link(
        name=_text(raw, "ifname"),
        index=_number(raw, "ifindex"),
        kind=_text(info, "info_kind"),
        mac=_text(raw, "address").lower(),
        mtu=_number(raw, "mtu"),
        up="UP" in flags,
        carrier="LOWER_UP" in flags,
        master=_text(raw, "master"),
        peer=_number(raw, "link_index"),
        vni=_number(data, "id"),
        port=_number(data, "port"),
        local=_text(data, "local") or _text(data, "local6"),
        addresses=tuple(_addresses(raw.get("addr_info"), "inet")),
        addresses6=tuple(_addresses(raw.get("addr_info"), "inet6")),
        sent=_number(_map(stats, "tx"), "packets"),
        received=_number(_map(stats, "rx"), "packets"),
    )


def _addresses(value: object, family: str) -> Iterable[str]:
    for raw in value if isinstance(value, list) else ():
        if not isinstance(raw, dict) or raw.get("family") != family:
            continue
        if family == "inet" or raw.get("scope") == "global":
            yield f"{_text(raw, 'local')}/{_number(raw, 'prefixlen')}"


def _map(raw: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = raw.get(key)
    return value if isinstance(value, dict) else {}


def _list(raw: Mapping[str, Any], key: str) -> list[Any]:
    value = raw.get(key)
    return value if isinstance(value, list) else []


def _text(raw: Mapping[str, Any], key: str) -> str:
    value = raw.get(key)
    return one_line(value, 100) if isinstance(value, str) else ""


def _number(raw: Mapping[str, Any], key: str) -> int:
    value = raw.get(key)
    return value if isinstance(value, int) and not isinstance(value, bool) else 0
