"""ICMP echo requests that are never fragmented, and what comes back."""

from __future__ import annotations

import itertools
import os
import select
import socket
import struct
import time

from overweave.agent.linux.packets import IPV4_HEADER, IPV6_HEADER, build_echo_request, strip_ipv4_header
from overweave.agent.linux.sockets import (
    disable_fragmentation,
    enlarge_receive_buffer,
    format_errno_name,
    read_pending_packets,
)
from overweave.agent.runtime.loop import MAX_BURST, EventLoop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

ECHO_REPLY, UNREACHABLE, ECHO_REQUEST, TIME_EXCEEDED = 0, 3, 8, 11
ECHO_REQUEST6, ECHO_REPLY6 = 128, 129
SOL_RAW, ICMP_FILTER = 255, 1
SMALL_PING_BYTES = 84
"""Bytes of a small request with its IP header, as ping sends it."""


class Pinger:
    """Sends the echo requests of every `PingSeries` in a network namespace through one socket. Their data
    begins with the token's bytes.

    ``on_error`` gets the sender and the bytes of each ICMP error message.
    """

    def __init__(
        self,
        loop: EventLoop,
        token: str,
        on_error: Callable[[str, bytes], object] | None = None,
        *,
        ipv6: bool = False,
    ) -> None:
        self._ipv6 = ipv6
        self._loop, self._token, self._on_error = loop, bytes.fromhex(token), on_error
        self._sequence = itertools.count()
        self._unanswered: dict[bytes, tuple[PingSeries, float]] = {}
        if ipv6:
            self._socket = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        else:
            self._socket = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
            types = (ECHO_REPLY, UNREACHABLE, TIME_EXCEEDED) if on_error else (ECHO_REPLY,)
            self._socket.setsockopt(SOL_RAW, ICMP_FILTER, struct.pack("i", ~sum(1 << kind for kind in types)))
        disable_fragmentation(self._socket)
        self._socket.setblocking(False)
        enlarge_receive_buffer(self._socket)
        loop.on_readable(self._socket, self._receive_replies)

    @property
    def has_unread(self) -> bool:
        """Whether packets are waiting to be read from the socket."""
        return bool(select.select([self._socket], [], [], 0)[0])

    def send(self, series: PingSeries, delays: Iterable[float], *, replies: float = float("inf")) -> None:
        """Send a request after each of the delays, until there are so many ``replies``."""
        for delay in delays:
            self._loop.call_later(
                delay, lambda: self._send_request(series) if len(series.trips) < replies else None
            )

    def _send_request(self, series: PingSeries) -> None:
        mark = self._token + os.urandom(8)
        packet = build_echo_request(struct.pack("!H", next(self._sequence) & 0xFFFF) + mark, series.size)
        if self._ipv6:
            # Its header is longer, and the kernel computes the checksum.
            packet = bytes([ECHO_REQUEST6]) + packet[1 : IPV4_HEADER - IPV6_HEADER]
        series.sent += 1
        self._unanswered[mark] = series, time.monotonic()
        try:
            self._socket.sendto(packet, (series.address, 0))
        except OSError as e:
            series.error = format_errno_name(e)
        # Or a round trip would include the requests to all other peers.
        self._receive_replies()

    def _receive_replies(self) -> None:
        for packet, (sender, *_) in itertools.islice(read_pending_packets(self._socket), MAX_BURST):
            message = packet if self._ipv6 else strip_ipv4_header(packet)
            mark = message[8 : 16 + len(self._token)]
            if message[:1] != bytes([ECHO_REPLY6 if self._ipv6 else ECHO_REPLY]):
                if self._on_error:
                    self._on_error(sender, message)
            elif mark in self._unanswered:
                series, sent_at = self._unanswered.pop(mark)
                series.trips.append(time.monotonic() - sent_at)
                if series.on_first_reply and len(series.trips) == 1:
                    series.on_first_reply()


class PingSeries:
    """Requests of one size to one address. ``trips`` has the seconds that each reply took."""

    def __init__(
        self, address: str, size: int = SMALL_PING_BYTES, on_first_reply: Callable[[], object] | None = None
    ) -> None:
        self.address, self.size, self.on_first_reply = address, size, on_first_reply
        self.sent = 0
        self.trips: list[float] = []
        self.error = ""

    def __str__(self) -> str:
        """``SENT ANSWERED MILLISECONDS ERRNO``, with the shortest round trip, and "-" for none."""
        shortest = f"{1000 * min(self.trips):.3f}" if self.trips else "-"
        return f"{self.sent} {len(self.trips)} {shortest} {self.error or '-'}"
