"""The further networks of a routed fleet, called segments. The tool shares these types.

A segment is one Ethernet across all hosts: a Docker bridge on each, with a VXLAN device as one of its ports.
All hosts have the same subnet, and each assigns addresses only from its own block of that subnet.
"""

from __future__ import annotations

import json
import re
from ipaddress import IPv4Address, IPv4Network, IPv6Network
from typing import Any, NamedTuple

from .record_json import load_json_text

VNI = 20311
"""The main network's VXLAN identifier."""
MAX_SEGMENTS = 999
IDENTITIES = range(1_000_000, 15_000_000)
"""Their VNIs are above those of a swarm, and below those with which preflight measures."""
FIELDS_IN_CONFIG = 9
"""Monitors of earlier versions read the configuration, and refuse a segment with more fields."""
BRIDGE_PREFIX, DEVICE_PREFIX = "ow-net", "ow-vx"
SEGMENT_INTERFACE = re.compile(rf"({BRIDGE_PREFIX}|{DEVICE_PREFIX})(\d{{1,3}})")
BLOCK6_BITS, MAX_PREFIX6_LENGTH = 16, 96
FLOOD_MAC = "00:00:00:00:00:00"
"""Broadcasts, multicasts and frames for unknown MACs go to all destinations of this FDB entry."""


class Segment(NamedTuple):
    """One further network of a routed fleet.

    - ``number``: from 1. It gives the segment the names of its interfaces.
    - ``subnet6``: the IPv6 subnet; "" for none.
    - ``pool``: the part of ``subnet`` that is divided into blocks, whose prefixes have this ``length``.
    - ``skipped``: the indexes of the blocks that no host gets, because they have static addresses. Blocks
      count from the top of the pool, since users take static addresses from the bottom.
    - ``id``: one of `IDENTITIES`; 0 for a segment that an earlier version has created.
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
    id: int = 0

    @property
    def identity(self) -> int:
        """What tells this network from all earlier and later ones, in packets and in lists of names."""
        return self.id or self.number

    @property
    def vni(self) -> int:
        return VNI + self.identity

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


class SegmentOrigin(NamedTuple):
    """What it takes to create a segment's Docker network again, when no engine has it any more.

    - ``project``, ``key``: the Compose project, and the network's name in its file; "" for other networks.
    - ``options``: the options of Docker's bridge driver that the user has set.
    - ``gateway``: the gateway of the user's own subnet; "" for none.
    """

    number: int
    project: str = ""
    key: str = ""
    options: tuple[tuple[str, str], ...] = ()
    gateway: str = ""

    @property
    def lacks_address(self) -> bool:
        """Whether the options tell Docker to give the bridge no address."""
        return any(key.endswith(".inhibit_ipv4") or value == "isolated" for key, value in self.options)


class SegmentLedger(NamedTuple):
    """The history of a fleet's segments, by which the newest list is told from that of a host that was away.

    - ``revision``: grows with each change of the segments.
    - ``last_number``: the number that was given last.
    - ``removed``: the identities of the last `MAX_SEGMENTS` segments that were removed or replaced.
    """

    revision: int = 0
    last_number: int = 0
    removed: tuple[int, ...] = ()
    origins: tuple[SegmentOrigin, ...] = ()


def format_ledger(segments: tuple[Segment, ...], ledger: SegmentLedger) -> str:
    """Return the text of the file with the ledger and the segments' ids; "" if there never was a segment."""
    ids = [(segment.number, segment.network, segment.id) for segment in segments if segment.id]
    is_empty = not ids and ledger == SegmentLedger()
    return "" if is_empty else json.dumps({"ids": ids, **ledger._asdict()}, separators=(",", ":")) + "\n"


def parse_ledger(
    segments: tuple[Segment, ...], text: str | bytes
) -> tuple[tuple[Segment, ...], SegmentLedger]:
    """Return the segments with their ids, and the ledger. Raises `ValueError`, `TypeError` or
    `LookupError`."""
    if not text:
        return segments, SegmentLedger()
    raw = load_json_text(text)
    ids = {(number, network): identity for number, network, identity in raw["ids"]}
    origins = tuple(
        SegmentOrigin(
            number,
            str(project),
            str(key),
            tuple((str(k), str(v)) for k, v in options),
            str(IPv4Address(gateway)) if gateway else "",
        )
        for number, project, key, options, gateway in raw["origins"]
    )
    ledger = SegmentLedger(raw["revision"], raw["last_number"], tuple(raw["removed"]), origins)
    numbers = (*ledger[:2], *ledger.removed, *ids.values(), *(origin.number for origin in origins))
    if not all(type(number) is int and 0 <= number < IDENTITIES.stop for number in numbers):
        raise ValueError("this is no ledger")
    return tuple(s._replace(id=ids.get((s.number, s.network), 0)) for s in segments), ledger


def parse_segment(fields: Any) -> Segment:
    """Validate a segment of the JSON configuration. Raises `ValueError` or `TypeError`."""
    segment = Segment(*fields)
    if [type(value) for value in segment] != [int, str, str, str, str, int, list, bool, int, int]:
        raise ValueError("this is no segment")
    # Packet filters get these texts, and Python takes any for the zone of an address.
    IPv6Network(segment.subnet6.replace("%", "?") or "::/0")
    pool = IPv4Network(segment.pool)
    is_valid = 0 < segment.number <= MAX_SEGMENTS and pool.prefixlen <= segment.length < 32
    if not (is_valid and pool.subnet_of(IPv4Network(segment.subnet))):
        raise ValueError("this is no segment")
    return segment._replace(skipped=tuple(sorted(map(int, segment.skipped))))
