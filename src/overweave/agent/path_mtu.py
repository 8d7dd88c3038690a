"""One end of a search for the path MTU below the tunnel.

It sends UDP with DF to the tunnel's port, because routers forward that to a host, and no ICMP. WireGuard
ignores such packets, and a raw socket gets a copy whether or not a tunnel has the port.

Input: ``send NUMBER HOST PORT SIZE...``. Output: ``ready``, ``failed``, ``came NUMBER SIZE``.
"""

from __future__ import annotations

import contextlib
import socket

from .loop import Loop
from .packets import IPV4_HEADER, UDP_HEADER, ip_payload
from .protocol import report
from .sockets import IP_MTU_DISCOVER, IP_PMTUDISC_DO, received, udp_sniffer

DELAYS = (0, 0.05, 0.15)
"""Each probe is sent three times, and apart, so that loss does not look like a limit."""


def probe(token: str, sender: str, receiver: str, size: int) -> bytes:
    return f"{token} {sender} {receiver} {size} ".encode().ljust(size - IPV4_HEADER - UDP_HEADER)


def read_probe(packet: bytes, token: str, receiver: str, port: int) -> tuple[int, int] | None:
    """The sender and the size, if the IP packet is a probe of this run for this host."""
    datagram = ip_payload(packet)
    words = datagram[UDP_HEADER:].split(b" ")[:4]
    if int.from_bytes(datagram[2:4], "big") != port or words[::2] != [token.encode(), receiver.encode()]:
        return None
    return (int(words[1]), int(words[3])) if len(words) == 4 and all(w.isdigit() for w in words[1:]) else None


def main(token: str, number: str, port: str) -> None:
    try:
        incoming = udp_sniffer(socket.AF_INET, token)
    except OSError:
        return report(token, "failed")
    outgoing = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    outgoing.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_DO)
    loop = Loop()
    largest: dict[int, int] = {}

    def receive() -> None:
        for packet, _ in received(incoming):
            sender, size = read_probe(packet, token, number, int(port)) or (0, 0)
            if size > largest.get(sender, 0):
                largest[sender] = size
                report(token, "came", sender, size)

    def send(_: str, receiver: str, host: str, at: str, *sizes: str) -> None:
        def once() -> None:
            for size in sizes:
                with contextlib.suppress(OSError):
                    outgoing.sendto(probe(token, number, receiver, int(size)), (address, int(at)))

        with contextlib.suppress(OSError):
            address = socket.gethostbyname(host)
            for delay in DELAYS:
                loop.after(delay, once)

    loop.on_readable(incoming, receive)
    loop.on_line(send)
    report(token, "ready")
    return loop.run()
