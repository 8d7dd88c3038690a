"""Asks the kernel which addresses this network namespace has, and how it sends to one."""

from __future__ import annotations

import socket
import struct

from .netlink import DUMP, open_netlink_socket, pack_attribute, parse_attributes, send_netlink_request
from .sockets import get_address_family

IP_MTU, IPV6_MTU = 14, 24
RTM_GETADDR, RTM_GETROUTE = 22, 26
IFA_ADDRESS, IFA_LOCAL = 1, 2
RTA_DST, RTA_IP_PROTO, RTA_DPORT = 1, 27, 29


def list_local_addresses() -> list[str]:
    """Return the addresses of all interfaces. Raises `OSError`."""
    with open_netlink_socket(socket.NETLINK_ROUTE) as sock:
        messages = send_netlink_request(sock, RTM_GETADDR, bytes(8), DUMP)
        found = [
            (m[0], parse_attributes(m[8:])) for m in messages if m[0] in (socket.AF_INET, socket.AF_INET6)
        ]
    # On a link between two peers, IFA_ADDRESS is that of the other.
    return [socket.inet_ntop(family, own.get(IFA_LOCAL) or own[IFA_ADDRESS]) for family, own in found]


def find_source_and_mtu(address: str) -> tuple[str, int]:
    """Return the source address and the MTU of the route to an address. Raises `OSError`."""
    with socket.socket(get_address_family(address), socket.SOCK_DGRAM) as sock:
        sock.connect((address, 9))
        option = (
            (socket.IPPROTO_IP, IP_MTU) if sock.family == socket.AF_INET else (socket.IPPROTO_IPV6, IPV6_MTU)
        )
        return sock.getsockname()[0], sock.getsockopt(*option)


def check_tcp_route(sock: socket.socket, address: str, port: int) -> None:
    """Ask the kernel, through the netlink socket ``sock``, whether it can route TCP to this IPv4 address
    and port. If not, raise the `OSError` that connecting would give.

    A probe from a raw socket can't show this: it is routed without regard to its port, which an `ip rule`
    may match.
    """
    body = (
        struct.pack("BB10x", socket.AF_INET, 32)
        + pack_attribute(RTA_DST, socket.inet_aton(address))
        + pack_attribute(RTA_IP_PROTO, bytes([socket.IPPROTO_TCP]))
        + pack_attribute(RTA_DPORT, port.to_bytes(2, "big"))
    )
    next(send_netlink_request(sock, RTM_GETROUTE, body, flags=0), None)
