"""Asks the kernel how this network namespace sends to an address."""

from __future__ import annotations

import os
import socket
import struct

from .sockets import family_of

IP_MTU, IPV6_MTU = 14, 24
NLMSG_ERROR, RTM_GETROUTE, REQUEST = 2, 26, 1
RTA_DST, RTA_IP_PROTO, RTA_DPORT = 1, 27, 29


def route(address: str) -> tuple[str, int]:
    """The source address and the MTU. Raises `OSError`."""
    with socket.socket(family_of(address), socket.SOCK_DGRAM) as sock:
        sock.connect((address, 9))
        option = (
            (socket.IPPROTO_IP, IP_MTU) if sock.family == socket.AF_INET else (socket.IPPROTO_IPV6, IPV6_MTU)
        )
        return sock.getsockname()[0], sock.getsockopt(*option)


def route_socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)


def route_connection(sock: socket.socket, address: str, port: int) -> None:
    """Raises the `OSError` that a TCP connection to an IPv4 address would get from the routing. An `ip rule`
    may select by port, and the kernel routes a raw socket's packets without theirs."""
    body = struct.pack(
        "=BB10xHH4sHHB3xHH2s2x",
        *(socket.AF_INET, 32),
        *(8, RTA_DST, socket.inet_aton(address)),
        *(5, RTA_IP_PROTO, socket.IPPROTO_TCP),
        *(6, RTA_DPORT, port.to_bytes(2, "big")),
    )
    sock.send(struct.pack("=IHH8x", 16 + len(body), RTM_GETROUTE, REQUEST) + body)
    kind, code = struct.unpack_from("=4xH10xi", sock.recv(4096))
    if kind == NLMSG_ERROR and code:
        raise OSError(-code, os.strerror(-code))
