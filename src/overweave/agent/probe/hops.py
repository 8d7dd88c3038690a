"""Sees how far marked SYNs and their answers get on a host, plain or inside VXLAN."""

from __future__ import annotations

import contextlib
import socket
from typing import TYPE_CHECKING

from overweave.agent.linux.capture import (
    ETHER_IPV4,
    ETHER_IPV6,
    TCP,
    UDP,
    apply_mask,
    load_payload,
    match_ip,
    match_one_of,
    read_big_endian,
)
from overweave.agent.linux.namespaces import HOST_NAMESPACE, enter_namespace
from overweave.agent.model.records import Hop

from .hop_socket import open_hop_socket, read_captured_packets
from .syn import ACK, RUN_ID_MASK, SYN

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

SEQUENCE_OFFSET, ACK_NUMBER_OFFSET = 4, 8
"""Offsets in a TCP header."""
INNER_TCP_OFFSETS = {ETHER_IPV4: 50, ETHER_IPV6: 70}
"""The offset of an inner TCP header after the outer IP header."""


def compute_trace_sequence(run: int, trace: int) -> int:
    """Return the TCP sequence number by which a capture recognizes a SYN probe, made of the ``run`` id and
    the probe's index ``trace`` (below 16).

    The numbers are 65536 apart, so that a reply still identifies its probe if it acknowledges the SYN's
    data.
    """
    return run + (trace << 16)


class HopCapture:
    """A packet capture that shows how far the SYN probes with the id ``run``, and their replies, travel.

    It covers all interfaces in the host's network namespace, and in those at ``paths``.
    """

    def __init__(self, run: int, paths: Iterable[str]) -> None:
        self._run = run
        self._sockets: dict[str, socket.socket] = {}
        filters = [
            match_ip(version, protocol)
            + load_payload(start + field)
            + apply_mask(RUN_ID_MASK)
            + match_one_of(run)
            for version in (4, 6)
            for protocol, start in ((TCP, 0), *((UDP, start) for start in INNER_TCP_OFFSETS.values()))
            for field in (SEQUENCE_OFFSET, ACK_NUMBER_OFFSET)
        ]
        for path in {HOST_NAMESPACE, *paths}:
            with contextlib.suppress(OSError), enter_namespace(path):
                self._sockets[path] = open_hop_socket(*filters)

    def read_hops(self) -> list[Hop]:
        """Return the interfaces at which the traced SYN probes and their answers were captured, in order."""
        seen = sorted(
            timed_hop
            for path, sock in self._sockets.items()
            for timed_hop in self._read_timestamped_hops(path, sock)
        )
        return list(dict.fromkeys(hop for _, hop in seen))

    def _read_timestamped_hops(self, path: str, sock: socket.socket) -> Iterator[tuple[tuple[int, ...], Hop]]:
        """Yield when and at which interface each traced SYN or answer was captured in the namespace at
        ``path``."""
        for packet in read_captured_packets(sock):
            start = INNER_TCP_OFFSETS.get(packet.decode_vxlan()[1], 0) if packet.protocol == UDP else 0
            header = packet.payload[start:]
            flags = read_big_endian(header, 13, 1)
            # Only the SYN itself lacks an ACK, and the reset with which the sender ends the connection.
            reply = bool(flags & ACK)
            number = read_big_endian(header, ACK_NUMBER_OFFSET if reply else SEQUENCE_OFFSET, 4)
            if number & RUN_ID_MASK == self._run and (reply or flags == SYN):
                trace, in_vxlan = (number - self._run) >> 16, packet.protocol == UDP
                yield (
                    packet.time,
                    Hop(
                        trace,
                        reply,
                        path,
                        packet.interface,
                        packet.outgoing,
                        in_vxlan,
                        packet.addressed,
                        packet.source,
                        packet.target,
                        read_big_endian(packet.payload, 0, 2),
                        packet.port,
                        min(packet.length, 0xFFFF),
                        packet.ttl,
                    ),
                )
