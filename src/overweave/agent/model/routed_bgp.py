"""The BGP settings of a routed network's hosts, and the firewall matches that follow from them. The tool
shares the types."""

from __future__ import annotations

import re
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

BGP_PORT = 179
INTERFACE_NAME = re.compile(r"[\w.-]{1,15}", re.ASCII)


class Router(NamedTuple):
    """A router with which hosts peer over BGP, and its autonomous system number."""

    address: str
    asn: int


class Uplink(NamedTuple):
    """One host's connection to its BGP routers.

    - ``number``: the index of the host's container subnet in the network's range.
    - ``interfaces``: the host's interfaces that lead to the routers.
    - ``addresses``: the host's own addresses in those outside networks that may reach containers.
    """

    number: int
    interfaces: tuple[str, ...]
    addresses: tuple[str, ...]


class BgpConfig(NamedTuple):
    """The BGP settings of a routed network. The ``admitted`` networks may reach containers, and don't
    overlap. Without routers, BGP is off."""

    asn: int = 0
    routers: tuple[Router, ...] = ()
    admitted: tuple[str, ...] = ()
    uplinks: tuple[Uplink, ...] = ()

    def without_host(self, number: int) -> BgpConfig:
        """Return a copy without the uplink of the host whose container subnet has the index ``number``."""
        return self._replace(uplinks=tuple(uplink for uplink in self.uplinks if uplink.number != number))


def filter_same_family(addresses: Iterable[str], reference: str) -> list[str]:
    """Return the addresses that have the same IP version as ``reference``."""
    return [address for address in addresses if (":" in address) == (":" in reference)]


def parse_bgp(raw: Any) -> BgpConfig | None:
    """Parse BGP settings from JSON data. All values are validated, because they end up in packet filters or
    in BIRD's configuration. Raises `ValueError` or `TypeError`."""
    if raw is None:
        return None
    asn, routers, admitted, uplinks = raw
    return BgpConfig(
        int(asn),
        tuple(Router(_parse_address(address), int(router_asn)) for address, router_asn in routers),
        tuple(str(ip_network(item.replace("%", "?"))) for item in admitted),
        tuple(
            Uplink(
                int(number),
                tuple(map(_validate_interface_name, names)),
                tuple(map(_parse_address, addresses)),
            )
            for number, names, addresses in uplinks
        ),
    )


def _parse_address(text: str) -> str:
    return str(ip_address(text.replace("%", "?")))


def _validate_interface_name(name: str) -> str:
    if not INTERFACE_NAME.fullmatch(name):
        raise ValueError("this is no interface")
    return name


class BgpMatches(NamedTuple):
    """The nftables matches that BGP needs, for one address family.

    They match packets from the outside networks that may reach containers, packets to those networks without
    NAT, and packets to a router's BGP port. Each is empty if there are no such packets.
    """

    arriving: str = ""
    leaving: str = ""
    to_router: str = ""


def build_bgp_matches(
    bgp: BgpConfig | None, number: int, subnet: str, host_addresses: Iterable[str]
) -> BgpMatches:
    """Build one host's nftables matches for traffic with its BGP routers and the permitted outside networks.

    ``number`` is the index of the host's container subnet, ``subnet`` the whole network's range, and
    ``host_addresses`` the addresses of all its hosts.
    """
    if not bgp:
        return BgpMatches()
    ip = "ip6" if ":" in subnet else "ip"

    def format_set(items: Iterable[str]) -> str:
        return f"{{ {', '.join(sorted(set(items)))} }}"

    routers = filter_same_family((router.address for router in bgp.routers), subnet)
    to_router = f"{ip} daddr {format_set(routers)} tcp dport {BGP_PORT}" if routers else ""
    admitted = filter_same_family(bgp.admitted, subnet)
    # Other networks of the engine may have addresses of an admitted one.
    names = [f'"{name}"' for uplink in bgp.uplinks if uplink.number == number for name in uplink.interfaces]
    if not (admitted and names):
        return BgpMatches(to_router=to_router)
    arriving = f"iifname {format_set(names)} {ip} saddr {format_set(admitted)} {ip} saddr != {subnet}"
    leaving = f"oifname {format_set(names)} {ip} daddr {format_set(admitted)} {ip} daddr != {subnet}"
    # A host of the fleet takes containers' addresses only from the routed network itself.
    if fleet := filter_same_family(
        (*host_addresses, *(address for uplink in bgp.uplinks for address in uplink.addresses)), subnet
    ):
        leaving += f" {ip} daddr != {format_set(fleet)}"
    return BgpMatches(arriving, leaving, to_router)
