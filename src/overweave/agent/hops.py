"""Sees how far marked SYNs and their answers get on a host, plain or inside VXLAN."""

from __future__ import annotations

import contextlib
import glob
import socket
import struct
from typing import TYPE_CHECKING

from .capture import (
    ETHER_IPV4,
    ETHER_IPV6,
    SNAP_BYTES,
    TCP,
    UDP,
    Packet,
    ip,
    load_payload,
    mask,
    number_at,
    one_of,
    packet_socket,
)
from .namespaces import HOST, inside
from .records import Hop
from .syn_probe import ACK, SYN
from .syn_watch import RUN_BITS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

OVERLAYS = "/var/run/docker/netns/*-*"
SO_TIMESTAMPNS = 35
SEQUENCE, ACKNOWLEDGED = 4, 8
"""Offsets in a TCP header."""
INSIDE_VXLAN = {ETHER_IPV4: 50, ETHER_IPV6: 70}
"""The offset of an inner TCP header after the outer IP header."""


def sequence(run: int, trace: int) -> int:
    """The sequence number for the SYN of one of at most 16 traces. An answer adds up to 64 KiB to it."""
    return run + (trace << 16)


class Capture:
    """On all interfaces of the host, of its overlays, and of the containers at ``paths``."""

    def __init__(self, run: int, paths: Iterable[str]) -> None:
        self._run = run
        self._sockets: dict[str, socket.socket] = {}
        filters = [
            ip(version, protocol) + load_payload(start + field) + mask(RUN_BITS) + one_of(run)
            for version in (4, 6)
            for protocol, start in ((TCP, 0), *((UDP, start) for start in INSIDE_VXLAN.values()))
            for field in (SEQUENCE, ACKNOWLEDGED)
        ]
        for path in {HOST, *glob.glob(OVERLAYS), *paths}:
            with contextlib.suppress(OSError), inside(path):
                self._sockets[path] = packet_socket(*filters)
                self._sockets[path].setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)

    def last_hops(self) -> list[Hop]:
        """For each trace, the last place of its SYN and that of its answer."""
        seen = sorted(one for path, sock in self._sockets.items() for one in self._read(path, sock))
        return list({(hop.trace, hop.reply): hop for _, hop in seen}.values())

    def _read(self, path: str, sock: socket.socket) -> Iterator[tuple[tuple[int, ...], Hop]]:
        with contextlib.suppress(OSError):
            while True:
                data, stamps, _, (interface, _, kind, *_) = sock.recvmsg(SNAP_BYTES, 64, socket.MSG_DONTWAIT)
                packet = Packet(data)
                start = INSIDE_VXLAN.get(packet.vxlan()[1], 0) if packet.protocol == UDP else 0
                header = packet.payload[start:]
                flags = number_at(header, 13, 1)
                # Only the SYN itself lacks an ACK, and the reset with which the sender ends the connection.
                reply = bool(flags & ACK)
                number = number_at(header, ACKNOWLEDGED if reply else SEQUENCE, 4)
                if number & RUN_BITS == self._run and (reply or flags == SYN):
                    trace, outgoing = (number - self._run) >> 16, kind == socket.PACKET_OUTGOING
                    hop = Hop(trace, reply, path, interface, outgoing, packet.protocol == UDP)
                    yield struct.unpack("ll", stamps[0][2]), hop
