"""What differs between a host's IPv4 address and its IPv6 address. Addresses are canonical texts."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Network

from .model import VXLAN_OVERHEAD

IPV6_HEADER_EXTRA = 20
"""Bytes by which the header of IPv6 is longer than that of IPv4."""


def is_ipv6(address: str) -> bool:
    return ":" in address


def join_address_port(address: str, port: int) -> str:
    """Return an endpoint such as ``10.0.0.1:2377`` or ``[fd00::1]:2377``."""
    return f"[{address}]:{port}" if is_ipv6(address) else f"{address}:{port}"


def strip_port(endpoint: str) -> str:
    """Return the address of an endpoint in the form of `join_address_port`."""
    return endpoint.rpartition(":")[0].strip("[]")


def get_vxlan_overhead(address: str) -> int:
    """Return the bytes that VXLAN adds to each container packet that goes to a host at this address."""
    return VXLAN_OVERHEAD + (IPV6_HEADER_EXTRA if is_ipv6(address) else 0)


def parse_ipv4_subnets(subnets: Iterable[str]) -> list[IPv4Network]:
    """Parse an engine's subnets, and skip those that are not IPv4."""
    networks = []
    for subnet in subnets:
        with suppress(ValueError):
            networks.append(IPv4Network(subnet, strict=False))
    return networks
