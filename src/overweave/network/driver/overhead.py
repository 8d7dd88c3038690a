"""How many bytes Docker's overlay driver takes off a network's MTU option for VXLAN. Pure."""

from __future__ import annotations

from overweave.core.engine_versions import parse_docker_version
from overweave.core.ip import IPV6_HEADER_EXTRA
from overweave.core.model import VXLAN_OVERHEAD

FIRST_WITH_ROOM_FOR_IPV6 = "29.10"
"""The first Docker that takes off 70 bytes where hosts talk by IPv6 (moby/moby#54067). Older ones always take
off 50, which is enough only for IPv4."""


def compute_engine_overhead(version: str, *, over_ipv6: bool) -> int:
    """Return the bytes by which an engine makes its containers' MTU smaller than a plain overlay's option."""
    has_room = over_ipv6 and parse_docker_version(version) >= parse_docker_version(FIRST_WITH_ROOM_FOR_IPV6)
    return VXLAN_OVERHEAD + (IPV6_HEADER_EXTRA if has_room else 0)
