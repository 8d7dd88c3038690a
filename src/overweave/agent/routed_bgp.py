"""What the hosts of a routed network know of BGP, and its rules in their guard. The tool shares the types."""

from __future__ import annotations

import re
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

BGP_PORT = 179
INTERFACE = re.compile(r"[\w.-]{1,15}", re.ASCII)


class Router(NamedTuple):
    address: str
    asn: int


class Uplink(NamedTuple):
    """The ``interfaces`` by which the host with slice ``number`` reaches its routers, and those of its own
    ``addresses`` that are in an admitted network."""

    number: int
    interfaces: tuple[str, ...]
    addresses: tuple[str, ...]


class Bgp(NamedTuple):
    """The ``admitted`` networks reach containers, and don't overlap. Without routers, BGP is off."""

    asn: int = 0
    routers: tuple[Router, ...] = ()
    admitted: tuple[str, ...] = ()
    uplinks: tuple[Uplink, ...] = ()

    def without(self, number: int) -> Bgp:
        return self._replace(uplinks=tuple(one for one in self.uplinks if one.number != number))


def of_family(addresses: Iterable[str], like: str) -> list[str]:
    return [one for one in addresses if (":" in one) == (":" in like)]


def parse_bgp(raw: Any) -> Bgp | None:
    """Raises `ValueError` or `TypeError`. All of it gets into packet filters, or into BIRD's settings."""
    if raw is None:
        return None
    asn, routers, admitted, uplinks = raw
    return Bgp(
        int(asn),
        tuple(Router(_address(address), int(its)) for address, its in routers),
        tuple(str(ip_network(one.replace("%", "?"))) for one in admitted),
        tuple(
            Uplink(int(number), tuple(map(_interface, names)), tuple(map(_address, addresses)))
            for number, names, addresses in uplinks
        ),
    )


def _address(text: str) -> str:
    return str(ip_address(text.replace("%", "?")))


def _interface(name: str) -> str:
    if not INTERFACE.fullmatch(name):
        raise ValueError("this is no interface")
    return name


class Matches(NamedTuple):
    """Of nftables, for one family: packets that come from an admitted network, those that go to one without
    NAT, and those for a router's BGP. Each is "" if there are none."""

    arriving: str = ""
    leaving: str = ""
    to_router: str = ""


def matches(bgp: Bgp | None, number: int, whole: str, hosts: Iterable[str]) -> Matches:
    """``whole`` is the network's range, and ``hosts`` are the addresses of its members."""
    if not bgp:
        return Matches()
    ip = "ip6" if ":" in whole else "ip"

    def listed(items: Iterable[str]) -> str:
        return f"{{ {', '.join(sorted(set(items)))} }}"

    routers = of_family((router.address for router in bgp.routers), whole)
    to_router = f"{ip} daddr {listed(routers)} tcp dport {BGP_PORT}" if routers else ""
    admitted = of_family(bgp.admitted, whole)
    # Other networks of the engine may have addresses of an admitted one.
    names = [f'"{name}"' for one in bgp.uplinks if one.number == number for name in one.interfaces]
    if not (admitted and names):
        return Matches(to_router=to_router)
    arriving = f"iifname {listed(names)} {ip} saddr {listed(admitted)} {ip} saddr != {whole}"
    leaving = f"oifname {listed(names)} {ip} daddr {listed(admitted)} {ip} daddr != {whole}"
    # A host of the fleet takes containers' addresses only from the routed network itself.
    if fleet := of_family((*hosts, *(address for one in bgp.uplinks for address in one.addresses)), whole):
        leaving += f" {ip} daddr != {listed(fleet)}"
    return Matches(arriving, leaving, to_router)
