"""What each host of a routed network knows of it. The tool shares these types.

All addresses follow from the number of a host's slice, so hosts exchange nothing for the data path.
"""

from __future__ import annotations

import contextlib
import json
import os
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import NamedTuple

from .record_json import load_json_text
from .routed_bgp import BgpConfig, parse_bgp
from .segments import FIELDS_IN_CONFIG, Segment, SegmentLedger, parse_ledger, parse_segment

BRIDGE, DEVICE, TUNNEL_DEVICE = "ow-bridge", "ow-vxlan", "overweave0"
VXLAN, DIRECT, TUNNEL, FLANNEL = "vxlan", "direct", "tunnel", "flannel"
ROUTE_PROTOCOL = "87"
LEDGER_NAME = "networks.json"
"""The file of the `SegmentLedger`, beside the configuration."""
PEER_PORT, DNS_PORT = 9791, 5354
MARK = 1 << 27
"""A bit of the packet mark that Kubernetes, Tailscale and wg-quick leave alone."""
PREFIX6 = "fd4f:57"
"""How each IPv6 range begins."""
GUARD_TABLE, NAMES_TABLE, POLICY_TABLE = "overweave_routed", "overweave_names", "overweave_policy"
SHUT_OUT_TABLE = "overweave_shut_out"


class RoutedMember(NamedTuple):
    """A host of a routed network.

    - ``number``: the index of the host's container subnet (its slice) in the network's range.
    - ``address6``: the next hop for direct IPv6 routes to this host; "" for none.
    """

    number: int
    name: str
    address: str
    address6: str = ""

    @property
    def mac(self) -> str:
        """The MAC address of the host's VXLAN device, derived from the index of its container subnet."""
        return f"02:4f:57:00:{self.number >> 8:02x}:{self.number & 255:02x}"


class RoutedConfig(NamedTuple):
    """One host's copy of the configuration of a routed network, in which each host has its own container
    subnet (its slice).

    - ``subnet``: the IPv4 range of the whole network.
    - ``subnet6``: its IPv6 range; "" without IPv6.
    - ``length``: the prefix length of each host's container subnet.
    - ``mode``: how packets travel between hosts, such as by VXLAN or by direct routes.
    - ``port``: VXLAN's UDP port.
    - ``mtu``: the containers' MTU.
    - ``serial``: a counter that grows with each change of ``members``, so that the newest list can be told
      from that of a host that was away.
    - ``members``: the network's hosts, including this one.
    - ``retired``: the hosts that were removed while they were dead, and may return.
    - ``number``: the index of this host's container subnet.
    - ``interface``: this host's interface for direct routes; "" in other modes.
    - ``segments``: the fleet's further networks.
    - ``ledger``: their history.
    """

    network: str
    subnet: str
    subnet6: str
    length: int
    mode: str
    port: int
    mtu: int
    serial: int
    members: tuple[RoutedMember, ...]
    retired: tuple[RoutedMember, ...] = ()
    number: int = 0
    interface: str = ""
    bgp: BgpConfig | None = None
    segments: tuple[Segment, ...] = ()
    ledger: SegmentLedger = SegmentLedger()

    @property
    def networks(self) -> dict[int, str]:
        """The names of all networks by the number of their segment, which is 0 for the main network."""
        return {0: self.network, **{segment.number: segment.network for segment in self.segments}}

    @property
    def all_ranges(self) -> tuple[str, ...]:
        """The address ranges of the main network and of all segments."""
        return (*self.ranges, *(subnet for segment in self.segments for subnet in segment.ranges))

    @property
    def bridges(self) -> tuple[str, ...]:
        """The bridges of the main network and of all segments."""
        return (BRIDGE, *(segment.bridge for segment in self.segments))

    def find_segment(self, network: str) -> Segment | None:
        """Return the segment with this network name, or None."""
        return next((segment for segment in self.segments if segment.network == network), None)

    def list_all_gateways(self, number: int) -> tuple[str, ...]:
        """Return a host's own addresses on the main network and on all segments."""
        on_segments = (gateway for segment in self.segments for gateway in segment.list_gateways(number))
        shared = self.find_shared_gateways().values() if number == self.number else ()
        return (*self.gateways(number), *on_segments, *shared)

    def find_shared_gateways(self) -> dict[Segment, str]:
        """Return the address of each segment at which containers reach their own host, whichever that is. It
        is the gateway of the user's subnet, as long as no host assigns addresses from its block."""
        wanted = {origin.number: origin.gateway for origin in self.ledger.origins}
        return {
            segment: gateway
            for segment in self.segments
            if (gateway := wanted.get(segment.number))
            and not any(ip_address(gateway) in segment.list_blocks(host.number)[0] for host in self.members)
        }

    @property
    def local_member(self) -> RoutedMember:
        """This host's entry in ``members``."""
        return next(member for member in self.members if member.number == self.number)

    @property
    def peers(self) -> tuple[RoutedMember, ...]:
        """The network's other hosts."""
        return tuple(member for member in self.members if member.number != self.number)

    @property
    def ranges(self) -> tuple[str, ...]:
        """The network's IPv4 range, then its IPv6 range if it has one. `slices` and `gateways` have the same
        order."""
        return (self.subnet, self.subnet6) if self.subnet6 else (self.subnet,)

    @property
    def guarded_ranges(self) -> tuple[str, ...]:
        """The address ranges whose packets this host's firewall may block. With flannel that is only the
        host's own container subnet, because flannel's range has other users."""
        return tuple(map(str, self.slices(self.number))) if self.mode == FLANNEL else self.ranges

    @property
    def device(self) -> str:
        """The interface by which packets go to other hosts; "" where flannel chooses it."""
        return {VXLAN: DEVICE, TUNNEL: TUNNEL_DEVICE}.get(self.mode, self.interface)

    def slices(self, number: int) -> tuple[IPv4Network | IPv6Network, ...]:
        """Return the container subnets of the host with this ``number``: IPv4, then IPv6 if the network has
        it."""
        ipv4_base, *ipv6_bases = (int(ip_address(cidr.partition("/")[0])) for cidr in self.ranges)
        ipv6_slices = (IPv6Network((ipv6_base + (number << 64), 64)) for ipv6_base in ipv6_bases)
        return (IPv4Network((ipv4_base + (number << (32 - self.length)), self.length)), *ipv6_slices)

    def gateways(self, number: int) -> tuple[str, ...]:
        """Return the gateway, which is the first address, of each container subnet of the host with this
        ``number``."""
        return tuple(str(subnet.network_address + 1) for subnet in self.slices(number))

    def text(self) -> str:
        """Return the configuration as the JSON text of its file."""
        values = {**self._asdict(), "segments": [segment[:FIELDS_IN_CONFIG] for segment in self.segments]}
        # Earlier versions refuse a key that they don't know.
        del values["ledger"]
        if not self.segments:
            del values["segments"]
        return json.dumps(values) + "\n"


def read_routed_config(path: str) -> RoutedConfig:
    """Read a host's configuration, with the ledger beside it. Raises `OSError` or `ValueError`."""
    ledger_path, ledger = os.path.join(os.path.dirname(path), LEDGER_NAME), b""
    with contextlib.suppress(FileNotFoundError), open(ledger_path, "rb") as file:
        ledger = file.read()
    with open(path, "rb") as file:
        return parse_routed_config(file.read(), ledger)


def parse_routed_config(text: str | bytes, ledger_text: str | bytes = "") -> RoutedConfig:
    """Parse and validate the JSON configuration of a routed network. Raises `ValueError`."""
    try:
        raw = load_json_text(text)
        lists = {key: tuple(RoutedMember(*fields) for fields in raw[key]) for key in ("members", "retired")}
        segments, ledger = parse_ledger(tuple(map(parse_segment, raw.get("segments", ()))), ledger_text)
        parsed = {"bgp": parse_bgp(raw.get("bgp")), "segments": segments, "ledger": ledger}
        config = RoutedConfig(**{**raw, **lists, **parsed})
        subnet = IPv4Network(config.subnet)
        words = (config.network, config.subnet6, config.interface)
        numbers = (config.length, config.port, config.mtu, config.serial)
        valid = all(type(word) is str for word in words) and all(type(number) is int for number in numbers)
        for member in (*config.members, *config.retired):
            ip_address(member.address), ip_address(member.address6 or "::")
            # Other hosts get these addresses, and Python takes any text for the zone of one.
            valid &= "%" not in member.address + member.address6
            valid &= type(member.name) is str and config.slices(member.number)[0].overlaps(subnet)
        valid &= all(max(config.members).number <= segment.capacity for segment in segments)
        if valid and config.mode in (VXLAN, DIRECT, TUNNEL, FLANNEL) and config.local_member:
            return config
    except (TypeError, LookupError, AttributeError, StopIteration):
        pass
    raise ValueError("these are not the settings of a routed network")
