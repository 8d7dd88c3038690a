"""ICMP echo requests between hosts: round trip, loss, and the largest packet that passes unfragmented.

The receiver's kernel answers them. Its program counts them, so that loss has a direction.
"""

from __future__ import annotations

import socket
import struct
import time
from functools import partial

from .loop import Loop
from .packets import IPV4_HEADER, IPV6_HEADER, echo_request
from .sockets import (
    enlarge_buffer,
    error_name,
    never_fragment,
    payloads,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping

SMALL_BYTES, FIRST_COUNT, COUNT_ON_LOSS = 84, 10, 30
FULL, SEARCH = 100, 200
"""Where the sequence numbers begin of full-size requests, and of those that search for a smaller MTU."""
RETRY_AT, DEADLINE, REST = 0.3, 0.9, 0.5
"""Seconds."""
COMMON_MTUS = (
    *(8951, 8901, 8500, 4352, 2304, 1550, 1500, 1492, 1484, 1480, 1476, 1472, 1468, 1464, 1460, 1454, 1450),
    *(1446, 1442, 1438, 1434, 1430, 1426, 1422, 1420, 1418, 1414, 1412, 1410, 1406, 1402, 1400, 1398, 1396),
    *(1392, 1390, 1384, 1380, 1372, 1370, 1360, 1350, 1342, 1330, 1320, 1310, 1300, 1280, 1250, 1230, 1200),
    *(1100, 1000, 576),
)
BODY = struct.Struct("!H8sHH")
"""Sequence number, token, sender, receiver. It follows the type, code, checksum and identifier."""
BODY_AT = 6
FAMILIES = {socket.AF_INET: (8, 0, IPV4_HEADER), socket.AF_INET6: (128, 129, IPV6_HEADER)}
"""The types of request and reply, and the bytes of the IP header."""


class Series:
    """The requests to one peer. ``sent`` and ``round_trips`` (in seconds) are those of the small ones."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.sent = 0
        self.round_trips: list[float] = []
        self.full_passes = False
        self.error = ""
        self._unanswered: dict[int, float] = {}

    def send(self, sequence: int, now: float) -> None:
        self.sent += sequence < FULL
        self._unanswered[sequence] = now

    def answer(self, sequence: int, now: float) -> None:
        if (sent_at := self._unanswered.pop(sequence, None)) is None:
            return
        if sequence < FULL:
            self.round_trips.append(now - sent_at)
        elif sequence < SEARCH:
            self.full_passes = True

    def is_lossy(self) -> bool:
        return len(self.round_trips) < self.sent

    def is_complete(self) -> bool:
        return self.sent >= FIRST_COUNT and self.full_passes and not self.is_lossy()

    def wants(self, sequence: int) -> bool:
        """Whether to send this request when its time has come."""
        if sequence < FIRST_COUNT:
            return True
        if sequence < FULL:
            return self.is_lossy() if sequence == FIRST_COUNT else self.sent > FIRST_COUNT
        return not self.full_passes and (sequence < SEARCH or bool(self.round_trips))


class Arrived:
    """The requests from one peer: the sequence numbers of the small ones, and the bytes of the largest."""

    def __init__(self) -> None:
        self.small: set[int] = set()
        self.largest = 0


def schedule(mtu: int) -> list[tuple[float, int, int]]:
    """The requests that a peer may get: when, with which sequence number, and of how many bytes."""
    sizes = [mtu, *(size for size in COMMON_MTUS if size < mtu)]
    more = range(COUNT_ON_LOSS - FIRST_COUNT)
    return [
        *((n * 0.008, n, SMALL_BYTES) for n in range(FIRST_COUNT)),
        *((0.004 + n * 0.08, FULL + n, mtu) for n in range(3)),
        *((RETRY_AT + n * 0.012, FIRST_COUNT + n, SMALL_BYTES) for n in more),
        *((RETRY_AT + t * 0.2, SEARCH + 100 * t + n, size) for t in (0, 1) for n, size in enumerate(sizes)),
    ]


class Pinger:
    """Sends and counts requests on a raw ICMP socket."""

    def __init__(self, loop: Loop, sock: socket.socket, token: str, number: int, mtu: int) -> None:
        self.arrived: dict[int, Arrived] = {}
        self._loop, self._sock, self._number, self._mtu = loop, sock, number, mtu
        self._token = bytes.fromhex(token)
        self._request, self._reply, self._header = FAMILIES[sock.family]
        self._series: dict[int, Series] = {}
        self._expired = False
        never_fragment(sock)
        sock.setblocking(False)
        self._may_rest = enlarge_buffer(sock)
        self._watch()

    def start(self, peers: Mapping[int, str], delay: float = 0) -> None:
        self._series = {peer: Series(address) for peer, address in peers.items()}
        self._watch()
        for at, sequence, size in schedule(self._mtu):
            self._loop.after(delay + at, partial(self._send, sequence, size))
        self._loop.after(DEADLINE, self._expire)

    def is_done(self) -> bool:
        return self._expired or all(series.is_complete() for series in self._series.values())

    def stop(self) -> dict[int, Series]:
        series, self._series = self._series, {}
        return series

    def read(self) -> None:
        for packet in payloads(self._sock):
            if len(packet) < BODY_AT + BODY.size:
                continue
            sequence, token, sender, receiver = BODY.unpack_from(packet, BODY_AT)
            if token != self._token:
                continue
            if packet[0] == self._request and receiver == self._number:
                arrived = self.arrived.setdefault(sender, Arrived())
                arrived.largest = max(arrived.largest, self._header + len(packet))
                if sequence < FULL:
                    arrived.small.add(sequence)
            elif packet[0] == self._reply and sender == self._number and receiver in self._series:
                self._series[receiver].answer(sequence, time.monotonic())

    def _expire(self) -> None:
        self._expired = True

    def _watch(self) -> None:
        self._loop.on_readable(self._sock, self._wake)

    def _wake(self) -> None:
        self.read()
        # Outside its own turn it only counts, and need not wake up for each packet.
        if self._may_rest and not self._series:
            self._loop.on_readable(self._sock, None)
            self._loop.after(REST, self._watch)

    def _send(self, sequence: int, size: int) -> None:
        for peer, series in self._series.items():
            if not series.wants(sequence):
                continue
            body = BODY.pack(sequence, self._token, self._number, peer)
            # The kernel writes the checksum of ICMPv6.
            packet = bytes([self._request]) + echo_request(body, size - self._header + IPV4_HEADER)[1:]
            series.send(sequence, time.monotonic())
            try:
                self._sock.sendto(packet, (series.address, 0))
            except OSError as error:
                if sequence < FULL:
                    series.error = error_name(error)
            # Otherwise a round trip would include the requests to all other peers.
            self.read()
