"""Asks the kernel for the TCP ports that accept connections (sock_diag). To read /proc/net/tcp takes
milliseconds for each namespace, because the kernel walks the connections of all of them."""

from __future__ import annotations

import contextlib
import socket
import struct

from .netlink import DUMP, ask, open_socket

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY = 4, 20
TCP_LISTEN, SKV6ONLY = 10, 11
MESSAGE = 72
ANY = "0.0.0.0"  # noqa: S104
MAPPED = bytes(10) + b"\xff\xff"


def listeners() -> list[tuple[str, int]]:
    """The IPv4 addresses and ports in this namespace that would answer a SYN. Raises `OSError`."""
    found: list[tuple[str, int] | None] = []
    with open_socket(NETLINK_SOCK_DIAG) as sock:
        sock.settimeout(1)
        for family in (socket.AF_INET, socket.AF_INET6):
            found += map(listener, dump_sockets(sock, family, socket.IPPROTO_TCP, [TCP_LISTEN]))
    return [one for one in found if one]


def listener(message: bytes) -> tuple[str, int] | None:
    """Read an inet_diag_msg. None for a socket that takes no IPv4 from any interface, and for one whose queue
    is full: its program is stuck, and the kernel drops SYNs."""
    port, address = struct.unpack_from("!H2x16s", message, 4)
    interface, waiting, backlog = struct.unpack_from("=I12xII", message, 40)
    if interface or waiting > backlog:
        return None
    if message[0] == socket.AF_INET:
        return socket.inet_ntoa(address[:4]), port
    if address.startswith(MAPPED):
        return socket.inet_ntoa(address[12:]), port
    return None if any(address) or struct.pack("HHB", 5, SKV6ONLY, 1) in message[MESSAGE:] else (ANY, port)


def dump_sockets(
    sock: socket.socket, family: int, protocol: int, states: Iterable[int], port: int = 0
) -> Iterator[bytes]:
    """Yield the inet_diag_msg of each socket, or of those with a local ``port``. Raises `OSError`."""
    request = struct.pack("=BB2xI", family, protocol, sum(1 << state for state in states))
    request += struct.pack("!H46x", port)
    # A kernel may lack IPv6, or the module for the protocol.
    with contextlib.suppress(FileNotFoundError):
        yield from ask(sock, SOCK_DIAG_BY_FAMILY, request, DUMP)


def list_udp_ports() -> set[int]:
    """Return the UDP ports that are bound in this namespace. Some kernels lack udp_diag. Raises `OSError`."""
    ports: set[int] = set()
    for table in ("udp", "udp6"):
        with contextlib.suppress(FileNotFoundError), open(f"/proc/thread-self/net/{table}") as file:
            ports.update(int(line.split()[1][-4:], 16) for line in file.readlines()[1:])
    return ports
