"""Linux's socket options that the socket module lacks, and what all programs do with sockets."""

from __future__ import annotations

import array
import contextlib
import errno
import socket
import struct

from .packets import UDP_HEADER, strip_ipv4_header

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from typing import Any

SO_ATTACH_FILTER, SO_RCVBUFFORCE = 26, 33
IP_MTU_DISCOVER, IP_PMTUDISC_DO, IP_PMTUDISC_PROBE = 10, 2, 3
IPV6_MTU_DISCOVER, IPV6_RECVERR, IPV6_DONTFRAG = 23, 25, 62
BUFFER_BYTES, SNIFFED_BYTES = 8 << 20, 128


def format_errno_name(error: OSError) -> str:
    """Return an error's symbolic name, such as ECONNREFUSED. An error without a number counts as
    ETIMEDOUT."""
    return errno.errorcode.get(error.errno or errno.ETIMEDOUT, f"E{error.errno}")


def enlarge_receive_buffer(sock: socket.socket) -> bool:
    """Enlarge a socket's receive buffer, and return whether it got `BUFFER_BYTES`.

    Packets that a full socket drops look like loss on the path. SO_RCVBUF alone gives 400 KB on most hosts,
    and SO_RCVBUFFORCE is refused in a user namespace.
    """
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
    try:
        sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
    except OSError:
        return False
    return True


def disable_fragmentation(sock: socket.socket) -> None:
    """Make a socket send packets unfragmented, ignoring the path MTU that the kernel has cached."""
    if sock.family == socket.AF_INET:
        sock.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE)
    else:
        sock.setsockopt(socket.IPPROTO_IPV6, IPV6_MTU_DISCOVER, IP_PMTUDISC_PROBE)
        sock.setsockopt(socket.IPPROTO_IPV6, IPV6_DONTFRAG, 1)


def attach_filter(sock: socket.socket, program: Sequence[tuple[int, int, int, int]]) -> None:
    """Attach classic BPF. An instruction is (opcode, jump if true, jump if false, constant)."""
    code = array.array("B", b"".join(struct.pack("HBBI", *instruction) for instruction in program))
    sock.setsockopt(
        socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(program), code.buffer_info()[0])
    )


def read_pending_packets(sock: socket.socket, size: int = 65535) -> Iterator[tuple[bytes, Any]]:
    """Yield the packets that wait in a socket, each with its sender, without blocking."""
    with contextlib.suppress(OSError):
        while True:
            yield sock.recvfrom(size, socket.MSG_DONTWAIT)


def get_address_family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def open_udp_sniffer(family: socket.AddressFamily, token: str) -> socket.socket:
    """Open a raw socket that gets a copy of each datagram that begins with ``token``, whichever process holds
    its port."""
    sock = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_UDP)
    # A busy host's own traffic would crowd the probes out of the socket.
    only_probes = (
        (0xB1 if family == socket.AF_INET else 0x01, 0, 0, 0),  # X = length of the IP header; IPv6 has none
        (0x40, 0, 0, UDP_HEADER),  # A = the first four bytes of data
        (0x15, 0, 1, int.from_bytes(token[:4].encode(), "big")),
        (0x06, 0, 0, SNIFFED_BYTES),
        (0x06, 0, 0, 0),
    )
    attach_filter(sock, only_probes)
    enlarge_receive_buffer(sock)
    return sock


def read_pending_payloads(sock: socket.socket) -> Iterator[bytes]:
    """Yield the packets that wait in a raw socket, without the IP header, which only IPv4 delivers."""
    return (payload for payload, _, _ in read_payloads_with_senders(sock))


def read_payloads_with_senders(sock: socket.socket) -> Iterator[tuple[bytes, str, int]]:
    """Yield the IP payload, the sender and the TTL (0 for IPv6) of each packet that waits in a raw socket."""
    has_header = sock.family == socket.AF_INET
    for packet, sender in read_pending_packets(sock):
        yield (strip_ipv4_header(packet), sender[0], packet[8]) if has_header else (packet, sender[0], 0)
