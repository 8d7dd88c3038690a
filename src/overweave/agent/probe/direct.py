"""Tries direct routes: sends packets between addresses of a routed network to the peers' own addresses.

Input: ``send SOURCE TARGET NEXT-HOP``, ``end``. Output: ``ready``, ``failed WHY``, ``came SOURCE``, ``bye``.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from functools import partial

from overweave.agent.linux.capture import (
    DIRECTION,
    SNAP_BYTES,
    UDP,
    IpPacket,
    load_header,
    load_payload,
    match_ip,
    match_one_of,
    open_packet_socket,
)
from overweave.agent.linux.sockets import format_errno_name, read_pending_packets
from overweave.agent.model.routed_config import MARK
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

SEND_DELAYS, LINGER_SECONDS, DISCARD_PORT = (0, 0.05, 0.1), 0.3, 9


def build_probe_datagram(source: str, target: str, data: bytes) -> bytes:
    """Build an IPv4 UDP packet with a TTL of 1, so that the peer does not forward it. The kernel fills in the
    length and the checksum."""
    addresses = socket.inet_aton(source) + socket.inet_aton(target)
    return (
        struct.pack("!B7xBB2x8s4H", 0x45, 1, UDP, addresses, DISCARD_PORT, DISCARD_PORT, 8 + len(data), 0)
        + data
    )


def main(token: str) -> None:
    """Test whether packets with container addresses pass between hosts unencapsulated: send the probes that
    stdin asks for, and report those that arrive. ``token`` marks this run's packets and output."""
    arrives = load_header(DIRECTION) + match_one_of(socket.PACKET_HOST) + match_ip(4, UDP)
    try:
        watched = open_packet_socket(arrives + load_payload(8) + match_one_of(int(token[:8], 16)))
        sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
    except OSError as e:
        return report(token, "failed", format_errno_name(e))
    loop = EventLoop()

    def send_probe(source: str, target: str, next_hop: str) -> None:
        with contextlib.suppress(OSError):
            sender.sendto(build_probe_datagram(source, target, bytes.fromhex(token)), (next_hop, 0))

    def report_arrivals() -> None:
        """Print the source address of each probe that reached this host, then ``bye``."""
        for source in {IpPacket(data).source for data, _ in read_pending_packets(watched, SNAP_BYTES)}:
            report(token, "came", source)
        report(token, "bye")

    def handle_command(command: str, *words: str) -> None:
        """Handle an input line. ``end`` schedules the final report. Any other command sends a probe a few
        times, with ``words`` as its source, target and next hop."""
        if command == "end":
            return loop.call_later(LINGER_SECONDS, report_arrivals)
        for delay in SEND_DELAYS:
            loop.call_later(delay, partial(send_probe, *words))
        return None

    loop.on_line(handle_command)
    report(token, "ready")
    return loop.run()
