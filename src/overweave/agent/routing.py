"""Asks the kernel how this network namespace sends to an address."""

from __future__ import annotations

import socket
import struct

from .netlink import ask, attribute
from .sockets import family_of

IP_MTU, IPV6_MTU = 14, 24
RTM_GETROUTE = 26
RTA_DST, RTA_IP_PROTO, RTA_DPORT = 1, 27, 29


def route(address: str) -> tuple[str, int]:
    """The source address and the MTU. Raises `OSError`."""
    with socket.socket(family_of(address), socket.SOCK_DGRAM) as sock:
        sock.connect((address, 9))
        option = (
            (socket.IPPROTO_IP, IP_MTU) if sock.family == socket.AF_INET else (socket.IPPROTO_IPV6, IPV6_MTU)
        )
        return sock.getsockname()[0], sock.getsockopt(*option)


def route_connection(sock: socket.socket, address: str, port: int) -> None:
    """Raises the `OSError` that a TCP connection to an IPv4 address would get from the routing. An `ip rule`
    may select by port, and the kernel routes a raw socket's packets without theirs."""
    body = (
        struct.pack("BB10x", socket.AF_INET, 32)
        + attribute(RTA_DST, socket.inet_aton(address))
        + attribute(RTA_IP_PROTO, bytes([socket.IPPROTO_TCP]))
        + attribute(RTA_DPORT, port.to_bytes(2, "big"))
    )
    next(ask(sock, RTM_GETROUTE, body, flags=0), None)
