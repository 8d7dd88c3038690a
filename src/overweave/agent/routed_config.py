"""What each host of a routed network knows of it. The tool shares these types.

All addresses follow from the number of a host's slice, so hosts exchange nothing for the data path.
"""

from __future__ import annotations

import json
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import NamedTuple

from .records import parse
from .routed_bgp import Bgp, parse_bgp

BRIDGE, DEVICE, TUNNEL_DEVICE = "ow-bridge", "ow-vxlan", "overweave0"
VXLAN, DIRECT, TUNNEL, FLANNEL = "vxlan", "direct", "tunnel", "flannel"
VNI, ROUTE_PROTOCOL = 20311, "87"
PEER_PORT, DNS_PORT = 9791, 5354
MARK = 1 << 27
"""A bit of the packet mark that Kubernetes, Tailscale and wg-quick leave alone."""
PREFIX6 = "fd4f:57"
"""How each IPv6 range begins."""
GUARD_TABLE, NAMES_TABLE, POLICY_TABLE = "overweave_routed", "overweave_names", "overweave_policy"


class Member(NamedTuple):
    """A host with the ``number`` of its slice. ``address6`` is its next hop for direct IPv6 routes."""

    number: int
    name: str
    address: str
    address6: str = ""

    @property
    def mac(self) -> str:
        return f"02:4f:57:00:{self.number >> 8:02x}:{self.number & 255:02x}"


class Config(NamedTuple):
    """``length`` is the prefix length of a slice, and ``subnet6`` is "" without IPv6. ``mtu`` is that of
    containers. ``serial`` grows with each change of the ``members``, so the newest list can be told from that
    of a host that was away. ``retired`` hosts were removed while they were dead, and may return."""

    network: str
    subnet: str
    subnet6: str
    length: int
    mode: str
    port: int
    mtu: int
    serial: int
    members: tuple[Member, ...]
    retired: tuple[Member, ...] = ()
    number: int = 0
    interface: str = ""
    bgp: Bgp | None = None

    @property
    def own(self) -> Member:
        return next(member for member in self.members if member.number == self.number)

    @property
    def peers(self) -> tuple[Member, ...]:
        return tuple(member for member in self.members if member.number != self.number)

    @property
    def ranges(self) -> tuple[str, ...]:
        """Of IPv4, and then of IPv6 if the network has it. `slices` and `gateways` have the same order."""
        return (self.subnet, self.subnet6) if self.subnet6 else (self.subnet,)

    @property
    def guarded(self) -> tuple[str, ...]:
        """What this host may keep packets from. Flannel's range has other users."""
        return tuple(map(str, self.slices(self.number))) if self.mode == FLANNEL else self.ranges

    @property
    def device(self) -> str:
        """The interface by which packets go to other hosts; "" where flannel chooses it."""
        return {VXLAN: DEVICE, TUNNEL: TUNNEL_DEVICE}.get(self.mode, self.interface)

    def slices(self, number: int) -> tuple[IPv4Network | IPv6Network, ...]:
        first, *others = (int(ip_address(one.partition("/")[0])) for one in self.ranges)
        of_ipv6 = (IPv6Network((other + (number << 64), 64)) for other in others)
        return (IPv4Network((first + (number << (32 - self.length)), self.length)), *of_ipv6)

    def gateways(self, number: int) -> tuple[str, ...]:
        return tuple(str(one.network_address + 1) for one in self.slices(number))

    def text(self) -> str:
        return json.dumps(self._asdict()) + "\n"


def parse_config(text: str | bytes) -> Config:
    """Raises `ValueError`."""
    try:
        raw = parse(text)
        lists = {key: tuple(Member(*one) for one in raw[key]) for key in ("members", "retired")}
        config = Config(**{**raw, **lists, "bgp": parse_bgp(raw.get("bgp"))})
        whole = IPv4Network(config.subnet)
        words = (config.network, config.subnet6, config.interface)
        numbers = (config.length, config.port, config.mtu, config.serial)
        valid = all(type(word) is str for word in words) and all(type(number) is int for number in numbers)
        for member in (*config.members, *config.retired):
            ip_address(member.address), ip_address(member.address6 or "::")
            # Other hosts get these addresses, and Python takes any text for the zone of one.
            valid &= "%" not in member.address + member.address6
            valid &= type(member.name) is str and config.slices(member.number)[0].overlaps(whole)
        if valid and config.mode in (VXLAN, DIRECT, TUNNEL, FLANNEL) and config.own:
            return config
    except (TypeError, LookupError, AttributeError, StopIteration):
        pass
    raise ValueError("these are not the settings of a routed network")
