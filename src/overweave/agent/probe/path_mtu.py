"""One end of a search for the path MTU below the tunnel.

It sends UDP with DF to the tunnel's port, because routers forward that to a host, and no ICMP. WireGuard
ignores such packets, and a raw socket gets a copy whether or not a tunnel has the port.

Input: ``send NUMBER HOST PORT SIZE...``. Output: ``ready``, ``failed``, ``came NUMBER SIZE``.
"""

from __future__ import annotations

import contextlib
import socket

from overweave.agent.linux.packets import IPV4_HEADER, UDP_HEADER, strip_ipv4_header
from overweave.agent.linux.sockets import (
    IP_MTU_DISCOVER,
    IP_PMTUDISC_DO,
    open_udp_sniffer,
    read_pending_packets,
)
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

SEND_DELAYS = (0, 0.05, 0.15)
"""Each probe is sent three times, and apart, so that loss does not look like a limit."""


def build_mtu_probe(token: str, sender: str, receiver: str, size: int) -> bytes:
    """Build a UDP payload that makes an IPv4 packet of ``size`` bytes."""
    return f"{token} {sender} {receiver} {size} ".encode().ljust(size - IPV4_HEADER - UDP_HEADER)


def parse_mtu_probe(packet: bytes, token: str, receiver: str, port: int) -> tuple[int, int] | None:
    """Return the sender and the size if the IP packet is a probe of this run for this host, or else None."""
    datagram = strip_ipv4_header(packet)
    words = datagram[UDP_HEADER:].split(b" ")[:4]
    if int.from_bytes(datagram[2:4], "big") != port or words[::2] != [token.encode(), receiver.encode()]:
        return None
    return (int(words[1]), int(words[3])) if len(words) == 4 and all(w.isdigit() for w in words[1:]) else None


def main(token: str, number: str, port: str) -> None:
    """Send unfragmented UDP probes of the sizes that stdin asks for, and report the largest that arrives at
    ``port`` from each peer. ``number`` identifies this host, and ``token`` this run."""
    try:
        incoming = open_udp_sniffer(socket.AF_INET, token)
    except OSError:
        return report(token, "failed")
    outgoing = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    outgoing.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_DO)
    loop = EventLoop()
    largest: dict[int, int] = {}

    def receive_probes() -> None:
        """Read the waiting MTU probes, and report each that is its sender's largest so far."""
        for packet, _ in read_pending_packets(incoming):
            sender, size = parse_mtu_probe(packet, token, number, int(port)) or (0, 0)
            if size > largest.get(sender, 0):
                largest[sender] = size
                report(token, "came", sender, size)

    def schedule_probes(_: str, receiver: str, host: str, target_port: str, *sizes: str) -> None:
        """Handle a ``send`` command: resolve the host, and schedule a few probes of each size."""

        def send_all_sizes() -> None:
            for size in sizes:
                with contextlib.suppress(OSError):
                    outgoing.sendto(
                        build_mtu_probe(token, number, receiver, int(size)), (address, int(target_port))
                    )

        with contextlib.suppress(OSError):
            address = socket.gethostbyname(host)
            for delay in SEND_DELAYS:
                loop.call_later(delay, send_all_sizes)

    loop.on_readable(incoming, receive_probes)
    loop.on_line(schedule_probes)
    report(token, "ready")
    return loop.run()
