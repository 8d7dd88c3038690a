"""Asks the kernel for the TCP ports that accept connections (sock_diag). To read /proc/net/tcp takes
milliseconds for each namespace, because the kernel walks the connections of all of them."""

from __future__ import annotations

import contextlib
import socket
import struct

from .netlink import DUMP, open_netlink_socket, send_netlink_request

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY = 4, 20
TCP_LISTEN, SKV6ONLY = 10, 11
DIAG_MESSAGE_BYTES = 72
ANY_ADDRESS = "0.0.0.0"  # noqa: S104
IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"


def list_tcp_listeners() -> list[tuple[str, int]]:
    """Return the IPv4 addresses and ports in this namespace that would answer a SYN. Raises `OSError`."""
    return [entry for entry in map(parse_listener, _dump_tcp_listeners()) if entry]


def list_bound_tcp_ports() -> list[tuple[bytes, int]]:
    """Return the packed address and the port of each socket in this namespace that listens, of either family.
    A kernel without tcp_diag has none. Raises `OSError`."""
    return [
        struct.unpack_from("!H2x4s" if message[0] == socket.AF_INET else "!H2x16s", message, 4)[::-1]
        for message in _dump_tcp_listeners()
    ]


def _dump_tcp_listeners() -> Iterator[bytes]:
    with open_netlink_socket(NETLINK_SOCK_DIAG) as sock:
        sock.settimeout(1)
        for family in (socket.AF_INET, socket.AF_INET6):
            yield from dump_sockets(sock, family, socket.IPPROTO_TCP, [TCP_LISTEN])


def parse_listener(message: bytes) -> tuple[str, int] | None:
    """Return the IPv4 address and port of a listening socket from its inet_diag_msg.

    Return None for a socket that takes no IPv4 or is bound to one interface, and for a socket whose queue is
    full: its program is stuck, and the kernel drops SYNs.
    """
    port, address = struct.unpack_from("!H2x16s", message, 4)
    interface, waiting, backlog = struct.unpack_from("=I12xII", message, 40)
    if interface or waiting > backlog:
        return None
    if message[0] == socket.AF_INET:
        return socket.inet_ntoa(address[:4]), port
    if address.startswith(IPV4_MAPPED_PREFIX):
        return socket.inet_ntoa(address[12:]), port
    return (
        None
        if any(address) or struct.pack("HHB", 5, SKV6ONLY, 1) in message[DIAG_MESSAGE_BYTES:]
        else (ANY_ADDRESS, port)
    )


def dump_sockets(
    sock: socket.socket, family: int, protocol: int, states: Iterable[int], port: int = 0, extension: int = 0
) -> Iterator[bytes]:
    """Yield the inet_diag_msg of each socket, or of those with a local ``port``. ``extension`` is a further
    attribute that it is to have. Raises `OSError`."""
    request = struct.pack("=BBBxI", family, protocol, 1 << extension >> 1, sum(1 << s for s in states))
    request += struct.pack("!H46x", port)
    # A kernel may lack IPv6, or the module for the protocol.
    with contextlib.suppress(FileNotFoundError):
        yield from send_netlink_request(sock, SOCK_DIAG_BY_FAMILY, request, DUMP)


def list_udp_ports() -> set[int]:
    """Return the UDP ports that are bound in this namespace. Some kernels lack udp_diag. Raises `OSError`."""
    ports: set[int] = set()
    for table in ("udp", "udp6"):
        with contextlib.suppress(FileNotFoundError), open(f"/proc/thread-self/net/{table}") as file:
            ports.update(int(line.split()[1][-4:], 16) for line in file.readlines()[1:])
    return ports
