"""The further networks of a routed fleet, called segments. The tool shares these types.

A segment is one Ethernet across all hosts: a Docker bridge on each, with a VXLAN device as one of its ports.
All hosts have the same subnet, and each assigns addresses only from its own block of that subnet.
"""

from __future__ import annotations

import re
from ipaddress import IPv4Network, IPv6Network
from typing import Any, NamedTuple

MAX_SEGMENTS = 999
BRIDGE_PREFIX, DEVICE_PREFIX = "ow-net", "ow-vx"
SEGMENT_INTERFACE = re.compile(rf"({BRIDGE_PREFIX}|{DEVICE_PREFIX})(\d{{1,3}})")
BLOCK6_BITS, MAX_PREFIX6_LENGTH = 16, 96
FLOOD_MAC = "00:00:00:00:00:00"
"""Broadcasts, multicasts and frames for unknown MACs go to all destinations of this FDB entry."""


class Segment(NamedTuple):
    """One further network of a routed fleet.

    - ``number``: from 1. It gives the segment its VNI and the names of its interfaces.
    - ``subnet6``: the IPv6 subnet; "" for none.
    - ``pool``: the part of ``subnet`` that is divided into blocks, whose prefixes have this ``length``.
    - ``skipped``: the indexes of the blocks that no host gets, because they have static addresses. Blocks
      count from the top of the pool, since users take static addresses from the bottom.
    """

    number: int
    network: str
    subnet: str
    subnet6: str
    pool: str
    length: int
    skipped: tuple[int, ...]
    internal: bool
    mtu: int

    @property
    def bridge(self) -> str:
        return f"{BRIDGE_PREFIX}{self.number}"

    @property
    def device(self) -> str:
        """The name of the VXLAN device."""
        return f"{DEVICE_PREFIX}{self.number}"

    @property
    def ranges(self) -> tuple[str, ...]:
        """The IPv4 subnet, then the IPv6 subnet if there is one."""
        return (self.subnet, self.subnet6) if self.subnet6 else (self.subnet,)

    @property
    def capacity(self) -> int:
        """The highest host number for which the pool has a block. Host numbers begin with 1."""
        return (1 << self.length - IPv4Network(self.pool).prefixlen) - len(self.skipped)

    def list_blocks(self, host_number: int) -> tuple[IPv4Network | IPv6Network, ...]:
        """Return the block of each subnet from which a host assigns addresses."""
        index = host_number - 1
        for skipped in self.skipped:
            index += skipped <= index
        end = int(IPv4Network(self.pool).broadcast_address) + 1
        block = IPv4Network((end - (index + 1 << 32 - self.length), self.length))
        if not self.subnet6:
            return (block,)
        end = int(IPv6Network(self.subnet6).network_address) + (1 << 128 - MAX_PREFIX6_LENGTH)
        return block, IPv6Network((end - (host_number << BLOCK6_BITS), 128 - BLOCK6_BITS))

    def list_gateways(self, host_number: int) -> tuple[str, ...]:
        """Return a host's own address in each subnet, through which its containers reach the outside."""
        return tuple(str(block.network_address + 1) for block in self.list_blocks(host_number))


def parse_segment(fields: Any) -> Segment:
    """Validate a segment of the JSON configuration. Raises `ValueError` or `TypeError`."""
    segment = Segment(*fields)
    if [type(value) for value in segment] != [int, str, str, str, str, int, list, bool, int]:
        raise ValueError("this is no segment")
    # Packet filters get these texts, and Python takes any for the zone of an address.
    IPv6Network(segment.subnet6.replace("%", "?") or "::/0")
    pool = IPv4Network(segment.pool)
    is_valid = 0 < segment.number <= MAX_SEGMENTS and pool.prefixlen <= segment.length < 32
    if not (is_valid and pool.subnet_of(IPv4Network(segment.subnet))):
        raise ValueError("this is no segment")
    return segment._replace(skipped=tuple(sorted(map(int, segment.skipped))))
