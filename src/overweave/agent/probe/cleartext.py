"""Watches what this host sends to the others on an encrypted overlay: what is encrypted, and what is not.

Input: ``end``. Output: ``ready``, ``failed WHY``, ``sent CLEAR ENCRYPTED``, ``bye``, and for the first
packets in clear ``saw HOST gossip TYPE`` or ``saw HOST vxlan VNI FRAME``: see `describe_frame`.
"""

from __future__ import annotations

import itertools
import socket

from overweave.agent.linux.capture import (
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
    IpPacket,
    apply_mask,
    count_captured_packets,
    load_header,
    load_payload,
    match_ip,
    match_none_of,
    match_one_of,
    match_target_port,
    open_packet_socket,
    read_big_endian,
)
from overweave.agent.linux.commands import run_command
from overweave.agent.linux.sockets import get_address_family, read_pending_packets
from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.agent.model.routed_config import BRIDGE, DEVICE
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

TYPE_CHECKING = False
if TYPE_CHECKING:
    from overweave.agent.linux.capture import Filter

ENCRYPTED, WITH_CHECKSUM, LAST_TYPE = 10, 12, 13
"""Types of memberlist's messages."""
WIREGUARD_DATA = 0x04000000
"""The first word of a packet with data. Handshakes prove nothing."""
MAX_EXAMPLES, BATCH_PACKETS = 20, 1000


def describe_frame(ethertype: int, data: bytes) -> str:
    """Describe an Ethernet frame as ``arp FROM TO``, ``ip FROM TO PROTOCOL PORT`` or ``type ETHERTYPE``."""
    if ethertype == ETHER_ARP:
        sender, target = (socket.inet_ntoa(data[offset : offset + 4].ljust(4, b"\0")) for offset in (14, 24))
        return f"arp {sender} {target}"
    packet = IpPacket(data)
    if ethertype == ETHER_IPV4 and packet.version == 4:
        return f"ip {packet.source} {packet.target} {packet.protocol} {packet.port}"
    return f"type {ethertype:04x}"


def parse_clear_gossip_type(packet: IpPacket) -> int | None:
    """Return the type of an unencrypted memberlist message, or None for any other packet.

    An unencrypted message begins with its type and a msgpack map, whose first key is a word. An encrypted
    message begins with 0 or 1 and random bytes (UDP), or with its own type (TCP).
    """
    data = packet.payload[
        8 if packet.protocol == UDP else 4 * (read_big_endian(packet.payload, 12, 1) >> 4) :
    ]
    if len(data) >= 5 and data[0] == WITH_CHECKSUM:
        data = data[5:]
    if not data or data[0] == ENCRYPTED or data[0] > LAST_TYPE:
        return None
    has_map = len(data) >= 5 and data[1] >> 4 == 8 and 0xA2 <= data[2] <= 0xBF
    has_key = data[3:4].isupper() and data[4:5].isalpha()
    return data[0] if (has_map and has_key) or (packet.protocol == UDP and data[0] > 1) else None


def find_interfaces_to_skip(links: str, *names: str) -> list[int]:
    """Return the indexes of the named interfaces and of the ports of bonds and bridges, from the output of
    `ip -o -d link`.

    A packet that leaves through one of them was already counted at another interface.
    """
    return [
        int(words[0][:-1])
        for words in map(str.split, links.splitlines())
        if len(words) > 2 and words[0][:-1].isdigit()
        if words[1][:-1].partition("@")[0] in names
        or any(w.endswith("_slave") and w != "vrf_slave" for w in words[2:])
    ]


def build_underlay_filters(
    port: int, vnis: list[int], tunnel_port: int, peers: tuple[str, ...], skipped_interfaces: list[int]
) -> list[Filter]:
    """Return three BPF filters for packets sent to other hosts: encrypted traffic, unencrypted VXLAN, and
    gossip.

    VXLAN is matched by its UDP ``port`` and by ``vnis``, if any are given. Encrypted traffic is WireGuard
    from ``tunnel_port``, or ESP if that is 0.
    """
    ipv6 = any(":" in peer for peer in peers)
    version, family = (6, socket.AF_INET6) if ipv6 else (4, socket.AF_INET)
    outgoing = load_header(DIRECTION) + match_one_of(socket.PACKET_OUTGOING)
    outgoing += load_header(ETHERTYPE) + match_one_of(ETHER_IPV6 if ipv6 else ETHER_IPV4)
    # With a tag, it was counted at the interface of its VLAN.
    outgoing += (
        load_header(HAS_VLAN_TAG)
        + match_one_of(0)
        + load_header(INTERFACE)
        + match_none_of(*skipped_interfaces)
    )
    # Of an IPv6 address the last four bytes: all sixteen of hundreds of hosts don't fit into a filter.
    endings = (int.from_bytes(socket.inet_pton(family, peer)[-4:], "big") for peer in peers)
    to_peers = outgoing + load_header(36 if ipv6 else 16) + match_one_of(*endings)
    encrypted = to_peers + match_ip(version, ESP)
    if tunnel_port:
        encrypted = outgoing + match_ip(version, UDP) + load_payload(0, 2) + match_one_of(tunnel_port)
        encrypted += load_payload(8) + match_one_of(WIREGUARD_DATA)
    vxlan = to_peers + match_ip(version, UDP) + match_target_port(port)
    if vnis:
        vxlan += load_payload(12) + apply_mask(0xFFFFFF00) + match_one_of(*(vni << 8 for vni in vnis))
    return [encrypted, vxlan, to_peers + match_ip(version, TCP, UDP) + match_target_port(GOSSIP_PORT)]


def build_routed_filters(subnets: list[str], skipped_interfaces: list[int]) -> list[Filter]:
    """Return filters for outgoing packets to the subnets of a routed network. Only the first four bytes of an
    IPv6 address are compared."""
    outgoing = (
        load_header(DIRECTION)
        + match_one_of(socket.PACKET_OUTGOING)
        + load_header(INTERFACE)
        + match_none_of(*skipped_interfaces)
    )
    tests = []
    for subnet in subnets:
        address, _, length = subnet.partition("/")
        ethertype, offset = (ETHER_IPV6, 24) if ":" in address else (ETHER_IPV4, 16)
        first_word = read_big_endian(socket.inet_pton(get_address_family(address), address), 0, 4)
        bits = 0xFFFFFFFF << max(32 - int(length), 0) & 0xFFFFFFFF
        tests.append(
            outgoing
            + load_header(ETHERTYPE)
            + match_one_of(ethertype)
            + load_header(offset)
            + apply_mask(bits)
            + match_one_of(first_word)
        )
    return tests


def main(token: str, port: str, vnis: str, tunnel_port: str, tunnel: str, ranges: str, *peers: str) -> None:
    """Count the encrypted and unencrypted overlay packets that this host sends to ``peers``, and print
    examples of unencrypted ones, marked with ``token``.

    - ``port``, ``vnis``: VXLAN's UDP port, and the comma-separated VNIs to watch.
    - ``tunnel_port``, ``tunnel``: WireGuard's port and interface. The port is 0 if Docker encrypts with
      ESP.
    - ``ranges``: the space-separated address ranges of a routed network.
    """
    try:
        links = run_command("ip", "-o", "-d", "link")
    except OSError as e:
        return report(token, "failed", f"ip link: {e}")
    wanted = build_underlay_filters(
        int(port),
        [int(vni) for vni in vnis.split(",") if vni],
        int(tunnel_port),
        peers,
        find_interfaces_to_skip(links, tunnel),
    )
    try:
        encrypted, vxlan, gossip = map(open_packet_socket, wanted)
        # What enters our VXLAN interface counts when it leaves in its frame.
        unwrapped = build_routed_filters(
            ranges.split(), find_interfaces_to_skip(links, tunnel, BRIDGE, DEVICE, "lo")
        )
        routed = [open_packet_socket(*unwrapped)] if unwrapped else []
    except OSError as e:
        return report(token, "failed", f"no packet socket: {e.strerror}")
    loop = EventLoop()
    examples: set[str] = set()
    clear_gossip = 0

    def report_example(example: str) -> None:
        """Print the description of an unencrypted packet, unless it is a repeat or enough were printed."""
        if len(examples) < MAX_EXAMPLES and example not in examples:
            examples.add(example)
            report(token, "saw", example)

    def read_packets(sock: socket.socket) -> list[IpPacket]:
        return [
            IpPacket(data)
            for data, _ in itertools.islice(read_pending_packets(sock, SNAP_BYTES), BATCH_PACKETS)
        ]

    def read_vxlan() -> None:
        """Report captured unencrypted VXLAN packets, and stop reading once there are enough examples."""
        for packet in read_packets(vxlan):
            vni, ethertype, data = packet.decode_vxlan()
            report_example(f"{packet.target} vxlan {vni} {describe_frame(ethertype, data)}")
        if len(examples) >= MAX_EXAMPLES:
            # The kernel still counts them.
            loop.on_readable(vxlan, None)

    def read_gossip() -> None:
        """Count and report the captured gossip messages that are not encrypted."""
        nonlocal clear_gossip
        for packet in read_packets(gossip):
            if (kind := parse_clear_gossip_type(packet)) is not None:
                clear_gossip += 1
                report_example(f"{packet.target} gossip {kind}")

    def report_totals(*_: str) -> None:
        """Print how many packets were sent unencrypted and encrypted, then ``bye``."""
        read_vxlan()
        read_gossip()
        report(
            token,
            "sent",
            sum(map(count_captured_packets, (vxlan, *routed))) + clear_gossip,
            count_captured_packets(encrypted),
        )
        report(token, "bye")

    loop.on_readable(vxlan, read_vxlan)
    loop.on_readable(gossip, read_gossip)
    loop.on_line(report_totals)
    report(token, "ready")
    return loop.run()
