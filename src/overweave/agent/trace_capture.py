"""Captures the pings of `trace_echo` on all interfaces of a network namespace, plain or inside VXLAN.

Input: ``end``. Output: ``ready``, ``failed WHY``, ``bye``, and for each packet
``saw IFINDEX SECONDS request|reply BYTES TTL``, with ``OUTER-FROM OUTER-TO VNI`` in VXLAN.
"""

from __future__ import annotations

import contextlib
import socket
import struct

from .capture import ETHER_IPV4, ICMP, SNAP_BYTES, UDP, Packet, ip, packet_socket, to_port
from .loop import Loop
from .ping import ECHO_REPLY, ECHO_REQUEST
from .protocol import report

SO_TIMESTAMP = 29
MOST_PACKETS, BATCH = 500, 10000
KINDS = {ECHO_REQUEST: "request", ECHO_REPLY: "reply"}


def describe(packet: Packet, token: bytes) -> str:
    """The end of a line ``saw``; "" unless the packet is a ping with the token, or has one inside."""
    outer = ""
    if packet.protocol == UDP:
        vni, ethertype, inner = packet.vxlan()
        if ethertype != ETHER_IPV4:
            return ""
        outer, packet = f" {packet.source} {packet.target} {vni}", Packet(inner)
    if packet.protocol != ICMP or not packet.payload.startswith(token, 8) or packet.payload[0] not in KINDS:
        return ""
    return f"{KINDS[packet.payload[0]]} {packet.length} {packet.ttl}{outer}"


def main(token: str, vxlan_port: str) -> None:
    try:
        sock = packet_socket(
            ip(4, ICMP), *(ip(version, UDP) + to_port(int(vxlan_port)) for version in (4, 6))
        )
    except OSError as e:
        return report(token, "failed", f"no packet socket: {e.strerror}")
    sock.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
    reported = 0

    def receive() -> None:
        nonlocal reported
        with contextlib.suppress(OSError):
            for _ in range(BATCH):
                data, stamps, _, (interface, *_) = sock.recvmsg(SNAP_BYTES, 64, socket.MSG_DONTWAIT)
                ping = describe(Packet(data), bytes.fromhex(token))
                if ping and reported < MOST_PACKETS:
                    reported += 1
                    seconds, microseconds = struct.unpack("ll", stamps[0][2])
                    report(
                        token, "saw", socket.if_nametoindex(interface), f"{seconds}.{microseconds:06}", ping
                    )

    def end(*_: str) -> None:
        receive()
        report(token, "bye")

    loop = Loop()
    loop.on_readable(sock, receive)
    loop.on_line(end)
    report(token, "ready")
    return loop.run()
