"""Asks the kernel for the TCP ports that accept connections (sock_diag). To read /proc/net/tcp takes
milliseconds for each namespace, because the kernel walks the connections of all of them."""

from __future__ import annotations

import socket
import struct

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, REQUEST_AND_DUMP = 4, 20, 0x301
TCP_LISTEN, SKV6ONLY = 10, 11
HEADER, MESSAGE = 16, 72
ANY = "0.0.0.0"  # noqa: S104
MAPPED = bytes(10) + b"\xff\xff"


def listeners() -> list[tuple[str, int]]:
    """The IPv4 addresses and ports in this namespace that would answer a SYN. Raises `OSError`."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as sock:
        sock.settimeout(1)
        found = (listener(m) for family in (socket.AF_INET, socket.AF_INET6) for m in _dump(sock, family))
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


def _dump(sock: socket.socket, family: int) -> Iterator[bytes]:
    request = struct.pack("=BB2xI48x", family, socket.IPPROTO_TCP, 1 << TCP_LISTEN)
    sock.send(struct.pack("=IHH8x", HEADER + len(request), SOCK_DIAG_BY_FAMILY, REQUEST_AND_DUMP) + request)
    while True:
        data = sock.recv(1 << 15)
        while data:
            size, kind = struct.unpack_from("=IH", data)
            # The end of the dump, or an error: a kernel may lack IPv6, or the module tcp_diag.
            if kind != SOCK_DIAG_BY_FAMILY:
                return
            yield data[HEADER:size]
            data = data[size + -size % 4 :]
