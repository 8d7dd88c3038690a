"""Captures where and when packets pass the interfaces of a network namespace."""

from __future__ import annotations

import contextlib
import socket
import struct

from overweave.agent.linux.capture import SNAP_BYTES, IpPacket, open_packet_socket

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

    from overweave.agent.linux.capture import Filter

SO_TIMESTAMPNS = 35


class CapturedPacket(IpPacket):
    """An IP packet on an interface. ``time`` is the kernel's, in seconds and nanoseconds."""

    def __init__(self, data: bytes, interface: str, time: tuple[int, ...], kind: int) -> None:
        super().__init__(data)
        self.interface, self.time = interface, time
        self.outgoing, self.addressed = kind == socket.PACKET_OUTGOING, kind == socket.PACKET_HOST


def open_hop_socket(*filters: Filter) -> socket.socket:
    """Open a socket that captures matching packets on all interfaces, with timestamps. Raises `OSError`."""
    sock = open_packet_socket(*filters)
    sock.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    return sock


def read_captured_packets(sock: socket.socket) -> Iterator[CapturedPacket]:
    """Yield the packets that wait in a socket from `open_hop_socket`, without blocking."""
    with contextlib.suppress(OSError):
        while True:
            data, stamps, _, (interface, _, kind, *_) = sock.recvmsg(SNAP_BYTES, 64, socket.MSG_DONTWAIT)
            time = struct.unpack("ll", stamps[0][2])
            yield CapturedPacket(data, interface, time, kind)
