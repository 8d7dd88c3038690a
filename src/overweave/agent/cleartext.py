"""Watches what this host sends to the others on an encrypted overlay: what is encrypted, and what is not.

Input: ``end``. Output: ``ready``, ``failed WHY``, ``sent CLEAR ENCRYPTED``, ``bye``, and for the first
packets in clear ``saw HOST gossip TYPE`` or ``saw HOST vxlan VNI FRAME``: see `describe_frame`.
"""

from __future__ import annotations

import itertools
import socket

from .capture import (
    DIRECTION,
    ESP,
    ETHER_ARP,
    ETHER_IPV4,
    ETHER_IPV6,
    ETHERTYPE,
    HAS_VLAN_TAG,
    INTERFACE,
    SNAP_BYTES,
    TCP,
    UDP,
    Packet,
    count_passed,
    ip,
    load,
    load_payload,
    mask,
    none_of,
    number_at,
    one_of,
    packet_socket,
    to_port,
)
from .commands import run
from .loop import Loop
from .protocol import report
from .routed_config import BRIDGE, DEVICE
from .sockets import family_of, received

TYPE_CHECKING = False
if TYPE_CHECKING:
    from .capture import Filter

GOSSIP_PORT = 7946
ENCRYPTED, WITH_CHECKSUM, LAST_TYPE = 10, 12, 13
"""Types of memberlist's messages."""
WIREGUARD_DATA = 0x04000000
"""The first word of a packet with data. Handshakes prove nothing."""
EXAMPLES, BATCH = 20, 1000


def describe_frame(ethertype: int, data: bytes) -> str:
    """``arp FROM TO``, ``ip FROM TO PROTOCOL PORT`` or ``type ETHERTYPE``."""
    if ethertype == ETHER_ARP:
        asker, wanted = (socket.inet_ntoa(data[at : at + 4].ljust(4, b"\0")) for at in (14, 24))
        return f"arp {asker} {wanted}"
    packet = Packet(data)
    if ethertype == ETHER_IPV4 and packet.version == 4:
        return f"ip {packet.source} {packet.target} {packet.protocol} {packet.port}"
    return f"type {ethertype:04x}"


def gossip_type(packet: Packet) -> int | None:
    """The type of a memberlist message in clear, None for anything else.

    It begins with its type and a msgpack map, whose first key is a word. An encrypted one begins with 0 or 1
    and random bytes (UDP), or with its own type (TCP).
    """
    data = packet.payload[8 if packet.protocol == UDP else 4 * (number_at(packet.payload, 12, 1) >> 4) :]
    if len(data) >= 5 and data[0] == WITH_CHECKSUM:
        data = data[5:]
    if not data or data[0] == ENCRYPTED or data[0] > LAST_TYPE:
        return None
    has_map = len(data) >= 5 and data[1] >> 4 == 8 and 0xA2 <= data[2] <= 0xBF
    has_key = data[3:4].isupper() and data[4:5].isalpha()
    return data[0] if (has_map and has_key) or (packet.protocol == UDP and data[0] > 1) else None


def second_interfaces(links: str, *names: str) -> list[int]:
    """The indexes, in the output of `ip -o -d link`, of these interfaces and of the ports of bonds and
    bridges. A packet that leaves there was counted at another interface."""
    return [
        int(words[0][:-1])
        for words in map(str.split, links.splitlines())
        if len(words) > 2 and words[0][:-1].isdigit()
        if words[1][:-1].partition("@")[0] in names
        or any(w.endswith("_slave") and w != "vrf_slave" for w in words[2:])
    ]


def filters(
    port: int, vnis: list[int], tunnel_port: int, peers: tuple[str, ...], skipped: list[int]
) -> list[Filter]:
    """For the encrypted packets, for VXLAN in clear (of all VNIs if none is given), and for the gossip."""
    ipv6 = any(":" in peer for peer in peers)
    version, family = (6, socket.AF_INET6) if ipv6 else (4, socket.AF_INET)
    leaves = load(DIRECTION) + one_of(socket.PACKET_OUTGOING)
    leaves += load(ETHERTYPE) + one_of(ETHER_IPV6 if ipv6 else ETHER_IPV4)
    # With a tag, it was counted at the interface of its VLAN.
    leaves += load(HAS_VLAN_TAG) + one_of(0) + load(INTERFACE) + none_of(*skipped)
    # Of an IPv6 address the last four bytes: all sixteen of hundreds of hosts don't fit into a filter.
    endings = (int.from_bytes(socket.inet_pton(family, peer)[-4:], "big") for peer in peers)
    to_peers = leaves + load(36 if ipv6 else 16) + one_of(*endings)
    encrypted = to_peers + ip(version, ESP)
    if tunnel_port:
        encrypted = leaves + ip(version, UDP) + load_payload(0, 2) + one_of(tunnel_port)
        encrypted += load_payload(8) + one_of(WIREGUARD_DATA)
    vxlan = to_peers + ip(version, UDP) + to_port(port)
    if vnis:
        vxlan += load_payload(12) + mask(0xFFFFFF00) + one_of(*(vni << 8 for vni in vnis))
    return [encrypted, vxlan, to_peers + ip(version, TCP, UDP) + to_port(GOSSIP_PORT)]


def routed_filters(subnets: list[str], skipped: list[int]) -> list[Filter]:
    """For packets that leave for the ranges of a routed network. Of IPv6, the first four bytes count."""
    leaves = load(DIRECTION) + one_of(socket.PACKET_OUTGOING) + load(INTERFACE) + none_of(*skipped)
    tests = []
    for subnet in subnets:
        address, _, length = subnet.partition("/")
        ethertype, at = (ETHER_IPV6, 24) if ":" in address else (ETHER_IPV4, 16)
        first = number_at(socket.inet_pton(family_of(address), address), 0, 4)
        bits = 0xFFFFFFFF << max(32 - int(length), 0) & 0xFFFFFFFF
        tests.append(leaves + load(ETHERTYPE) + one_of(ethertype) + load(at) + mask(bits) + one_of(first))
    return tests


def main(token: str, port: str, vnis: str, tunnel_port: str, tunnel: str, ranges: str, *peers: str) -> None:
    """``vnis`` are separated by commas, and the ``ranges`` of a routed network by blanks. ``tunnel_port`` is
    0 where the engines encrypt with ESP."""
    try:
        links = run("ip", "-o", "-d", "link")
    except OSError as e:
        return report(token, "failed", f"ip link: {e}")
    wanted = filters(
        int(port),
        [int(vni) for vni in vnis.split(",") if vni],
        int(tunnel_port),
        peers,
        second_interfaces(links, tunnel),
    )
    try:
        encrypted, vxlan, gossip = map(packet_socket, wanted)
        # What enters our VXLAN interface counts when it leaves in its frame.
        unwrapped = routed_filters(ranges.split(), second_interfaces(links, tunnel, BRIDGE, DEVICE, "lo"))
        routed = [packet_socket(*unwrapped)] if unwrapped else []
    except OSError as e:
        return report(token, "failed", f"no packet socket: {e.strerror}")
    loop = Loop()
    examples: set[str] = set()
    clear_gossip = 0

    def show(example: str) -> None:
        if len(examples) < EXAMPLES and example not in examples:
            examples.add(example)
            report(token, "saw", example)

    def read(sock: socket.socket) -> list[Packet]:
        return [Packet(data) for data, _ in itertools.islice(received(sock, SNAP_BYTES), BATCH)]

    def read_vxlan() -> None:
        for packet in read(vxlan):
            vni, ethertype, data = packet.vxlan()
            show(f"{packet.target} vxlan {vni} {describe_frame(ethertype, data)}")
        if len(examples) >= EXAMPLES:
            # The kernel still counts them.
            loop.on_readable(vxlan, None)

    def read_gossip() -> None:
        nonlocal clear_gossip
        for packet in read(gossip):
            if (kind := gossip_type(packet)) is not None:
                clear_gossip += 1
                show(f"{packet.target} gossip {kind}")

    def end(*_: str) -> None:
        read_vxlan()
        read_gossip()
        report(
            token, "sent", sum(map(count_passed, (vxlan, *routed))) + clear_gossip, count_passed(encrypted)
        )
        report(token, "bye")

    loop.on_readable(vxlan, read_vxlan)
    loop.on_readable(gossip, read_gossip)
    loop.on_line(end)
    report(token, "ready")
    return loop.run()
