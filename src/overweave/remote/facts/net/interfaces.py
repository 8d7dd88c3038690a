"""The addresses of a host, and the IPv4 routes of its main table. `routing` says where packets really go."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import field, replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Interface
from typing import Any

from overweave.agent.model.docker_insides import HOST_DEVICE_PATTERN
from overweave.agent.model.routed_config import BRIDGE, ROUTE_PROTOCOL
from overweave.agent.model.segments import SEGMENT_INTERFACE
from overweave.core.command import CommandResult, query
from overweave.core.errors import CommandFailed, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.ip import is_ipv6
from overweave.remote.facts.base.parsing import (
    get_text_at,
    normalize_ipv4,
    require_list,
    require_text,
    require_uint,
)
from overweave.remote.facts.base.question import define_question

MIN_IPROUTE2_VERSION = "4.17"
"""The first iproute2 that prints routes, neighbours and FDB entries as JSON."""
TEXT_ROUTE = re.compile(r"(?:default|[0-9./]{7,18}) (?:via|dev|proto) ")


@frozen
class Interface:
    """A network interface of a host.

    - ``mtu``: its MTU in bytes.
    - ``addresses``, ``addresses6``: its IPv4 and its IPv6 addresses of global scope, in the kernel's order,
      with temporary addresses last.
    """

    name: str
    mtu: int
    addresses: tuple[IPv4Interface, ...]
    addresses6: tuple[IPv6Interface, ...] = ()

    def list_family_addresses(self, address: str) -> tuple[IPv4Interface | IPv6Interface, ...]:
        """Return the interface's addresses of the same IP family as ``address``."""
        return self.addresses6 if is_ipv6(address) else self.addresses

    @property
    def is_dockers(self) -> bool:
        """Whether the interface has a name that Docker gives to its bridges and veth devices, or belongs
        to a bridge of a routed fleet."""
        names = f"{HOST_DEVICE_PATTERN}|{SEGMENT_INTERFACE.pattern}"
        return self.name == BRIDGE or re.fullmatch(names, self.name) is not None


@frozen
class Route:
    """An IPv4 route of a host.

    - ``gateway``: whether packets go through a router, so that the destination is not on this link.
    - ``router``: the router's address; None if the host reports none.
    - ``source``: the host's preferred source address; "" if the host reports none.
    - ``routed``: whether the route belongs to Overweave's routed network (one bridge per host, with routes
      between them).
    """

    destination: IPv4Network
    interface: str
    gateway: bool = False
    router: IPv4Address | None = None
    source: str = field(default="", compare=False)
    routed: bool = False


@frozen
class Interfaces:
    """The network interfaces of a host, and the IPv4 routes of its main table."""

    all: tuple[Interface, ...]
    routes: tuple[Route, ...]

    def named(self, name: str) -> Interface | None:
        """Return the interface with this name, or None."""
        return next((interface for interface in self.all if interface.name == name), None)

    def find_by_address(self, address: str) -> Interface | None:
        """Return the interface that has ``address``, or None if the host does not own the address."""
        return next(
            (i for i in self.all if any(str(a.ip) == address for a in i.list_family_addresses(address))), None
        )

    def is_on_link(self, address: str) -> bool:
        """Return whether an IPv4 address is in the subnet of one of the host's interfaces, ignoring Docker's.
        That is false, for example, for the outside address of its NAT router."""
        subnets = (a.network for i in self.all if not i.is_dockers for a in i.addresses)
        return bool(normalize_ipv4(address)) and any(IPv4Address(address) in subnet for subnet in subnets)


@define_question(
    query("ip", "-json", "-4", "address", "show"),
    query("ip", "-json", "-4", "route", "show"),
    query("ip", "-json", "-6", "address", "show", "scope", "global"),
)
def question(*results: CommandResult) -> Interfaces:
    """Read a host's interfaces and routes from the JSON output of iproute2.

    Raises `CommandFailed` if iproute2 is missing, and `OverweaveError` if it is too old for JSON.
    """
    # iproute2 4.11 refuses the option. 4.15 takes it, and still prints routes as text.
    if '"-json" is unknown' in results[0].stderr + results[1].stderr or TEXT_ROUTE.match(results[1].stdout):
        raise OverweaveError(
            f"its `ip` prints no JSON: Overweave needs iproute2 {MIN_IPROUTE2_VERSION} or later",
            hint="upgrade the host's system: CentOS 7 and Ubuntu 18.04 are too old; RHEL 8, Ubuntu 20.04 and "
            "Debian 10 are new enough",
        )
    # A kernel without IPv6 may fail the last query.
    for result in results[:2]:
        if not result.ok:
            raise CommandFailed(
                str(result.command), result.status, result.output, hint="install iproute2 (`iproute` on RHEL)"
            )
    try:
        links, routes, links6 = (json.loads((r.stdout if r.ok else "") or "[]") for r in results)
    except RecursionError as e:
        raise ValueError("JSON without an end to its depth") from e
    by_name = {i.name: i for i in (_parse_interface(link) for link in links if link.get("ifname"))}
    for link in links6:
        if link.get("ifname") and (addresses6 := _parse_ipv6_addresses(link)):
            interface = by_name.get(require_text(link["ifname"])) or _parse_interface(
                {**link, "addr_info": []}
            )
            by_name[interface.name] = replace(interface, addresses6=addresses6)
    unicast = (route for route in routes if route.get("type", "unicast") == "unicast")
    return Interfaces(tuple(by_name.values()), tuple(map(_parse_route, unicast)))


def _parse_interface(link: Mapping[str, Any]) -> Interface:
    name, mtu = require_text(link["ifname"]), require_uint(link["mtu"])
    usable = (a for a in link["addr_info"] if a["family"] == "inet" and a["scope"] == "global")
    return Interface(name, mtu, tuple(IPv4Interface(f"{a['local']}/{a['prefixlen']}") for a in usable))


def _parse_ipv6_addresses(link: Mapping[str, Any]) -> tuple[IPv6Interface, ...]:
    # iproute2 prints an empty object for each address of another scope. `dadfailed`: a neighbour has it.
    usable = [a for a in link["addr_info"] if a and not a.get("dadfailed")]
    usable.sort(key=lambda a: bool(a.get("temporary")))
    return tuple(IPv6Interface(f"{a['local']}/{a['prefixlen']}") for a in usable)


def _parse_route(raw: Mapping[str, Any]) -> Route:
    # If there are several next hops, the first one stands for all.
    hop = raw if raw.get("dev") else next(iter(require_list(raw.get("nexthops"))), {})
    router = normalize_ipv4(get_text_at(hop, "gateway"))
    return Route(
        IPv4Network("0.0.0.0/0" if raw["dst"] == "default" else raw["dst"]),
        require_text(hop.get("dev", "")),
        bool(router or hop.get("via")),
        IPv4Address(router) if router else None,
        normalize_ipv4(get_text_at(raw, "prefsrc")),
        str(raw.get("protocol")) == ROUTE_PROTOCOL or hop.get("dev") == BRIDGE,
    )
