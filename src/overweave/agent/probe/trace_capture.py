"""Captures the pings of `trace_echo` on all interfaces of a network namespace, plain or inside VXLAN.

Input: ``end``. Output: ``ready``, ``failed WHY``, ``bye``, and for each packet
``saw IFINDEX SECONDS request|reply BYTES TTL``, with ``OUTER-FROM OUTER-TO VNI`` in VXLAN.
"""

from __future__ import annotations

import contextlib
import itertools
import socket

from overweave.agent.linux.capture import ETHER_IPV4, ICMP, UDP, IpPacket, match_ip, match_target_port
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

from .hop_socket import open_hop_socket, read_captured_packets
from .icmp import ECHO_REPLY, ECHO_REQUEST

MAX_PACKETS, BATCH_PACKETS = 500, 10000
ECHO_TYPE_NAMES = {ECHO_REQUEST: "request", ECHO_REPLY: "reply"}


def describe_traced_ping(packet: IpPacket, token: bytes) -> str:
    """Describe a captured ping by its type, size, TTL and any VXLAN addresses and VNI. Return "" unless the
    packet is a ping that carries ``token``."""
    outer = ""
    if packet.protocol == UDP:
        vni, ethertype, inner = packet.decode_vxlan()
        if ethertype != ETHER_IPV4:
            return ""
        outer, packet = f" {packet.source} {packet.target} {vni}", IpPacket(inner)
    if (
        packet.protocol != ICMP
        or not packet.payload.startswith(token, 8)
        or packet.payload[0] not in ECHO_TYPE_NAMES
    ):
        return ""
    return f"{ECHO_TYPE_NAMES[packet.payload[0]]} {packet.length} {packet.ttl}{outer}"


def main(token: str, vxlan_port: str) -> None:
    """Print each interface that pings carrying ``token`` pass in this namespace, plain or inside VXLAN."""
    try:
        sock = open_hop_socket(
            match_ip(4, ICMP),
            *(match_ip(version, UDP) + match_target_port(int(vxlan_port)) for version in (4, 6)),
        )
    except OSError as e:
        return report(token, "failed", f"no packet socket: {e.strerror}")
    reported = 0

    def report_captured_pings() -> None:
        nonlocal reported
        with contextlib.suppress(OSError):
            for packet in itertools.islice(read_captured_packets(sock), BATCH_PACKETS):
                ping = describe_traced_ping(packet, bytes.fromhex(token))
                if ping and reported < MAX_PACKETS:
                    reported += 1
                    seconds, nanoseconds = packet.time
                    index = socket.if_nametoindex(packet.interface)
                    report(token, "saw", index, f"{seconds}.{nanoseconds // 1000:06}", ping)

    def flush_and_say_bye(*_: str) -> None:
        """Print the captured pings that are still unread, then the closing line ``bye``."""
        report_captured_pings()
        report(token, "bye")

    loop = EventLoop()
    loop.on_readable(sock, report_captured_pings)
    loop.on_line(flush_and_say_bye)
    report(token, "ready")
    return loop.run()
