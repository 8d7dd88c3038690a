"""ICMP echo requests that are never fragmented, and what comes back."""

from __future__ import annotations

import itertools
import os
import select
import socket
import struct
import time

from .loop import BURST, Loop
from .packets import IPV4_HEADER, IPV6_HEADER, echo_request, ip_payload
from .sockets import (
    enlarge_buffer,
    error_name,
    never_fragment,
    received,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

ECHO_REPLY, UNREACHABLE, ECHO_REQUEST, TIME_EXCEEDED = 0, 3, 8, 11
ECHO_REQUEST6, ECHO_REPLY6 = 128, 129
SOL_RAW, ICMP_FILTER = 255, 1
SMALL = 84
"""Bytes of a small request with its IP header, as ping sends it."""


class Pinger:
    """The socket of all `Series` in a network namespace. Their data begins with the token's bytes.

    ``on_error`` gets the sender and the bytes of each ICMP error message.
    """

    def __init__(
        self,
        loop: Loop,
        token: str,
        on_error: Callable[[str, bytes], object] | None = None,
        *,
        ipv6: bool = False,
    ) -> None:
        self._ipv6 = ipv6
        self._loop, self._token, self._on_error = loop, bytes.fromhex(token), on_error
        self._sequence = itertools.count()
        self._unanswered: dict[bytes, tuple[Series, float]] = {}
        if ipv6:
            self._socket = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        else:
            self._socket = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
            types = (ECHO_REPLY, UNREACHABLE, TIME_EXCEEDED) if on_error else (ECHO_REPLY,)
            self._socket.setsockopt(SOL_RAW, ICMP_FILTER, struct.pack("i", ~sum(1 << kind for kind in types)))
        never_fragment(self._socket)
        self._socket.setblocking(False)
        enlarge_buffer(self._socket)
        loop.on_readable(self._socket, self._receive)

    @property
    def has_unread(self) -> bool:
        return bool(select.select([self._socket], [], [], 0)[0])

    def send(self, series: Series, delays: Iterable[float], *, replies: float = float("inf")) -> None:
        """Send a request after each of the delays, until there are so many ``replies``."""
        for delay in delays:
            self._loop.after(delay, lambda: self._send(series) if len(series.trips) < replies else None)

    def _send(self, series: Series) -> None:
        mark = self._token + os.urandom(8)
        packet = echo_request(struct.pack("!H", next(self._sequence) & 0xFFFF) + mark, series.size)
        if self._ipv6:
            # Its header is longer, and the kernel computes the checksum.
            packet = bytes([ECHO_REQUEST6]) + packet[1 : IPV4_HEADER - IPV6_HEADER]
        series.sent += 1
        self._unanswered[mark] = series, time.monotonic()
        try:
            self._socket.sendto(packet, (series.address, 0))
        except OSError as e:
            series.error = error_name(e)
        # Or a round trip would include the requests to all other peers.
        self._receive()

    def _receive(self) -> None:
        for packet, (sender, *_) in itertools.islice(received(self._socket), BURST):
            message = packet if self._ipv6 else ip_payload(packet)
            mark = message[8 : 16 + len(self._token)]
            if message[:1] != bytes([ECHO_REPLY6 if self._ipv6 else ECHO_REPLY]):
                if self._on_error:
                    self._on_error(sender, message)
            elif mark in self._unanswered:
                series, sent_at = self._unanswered.pop(mark)
                series.trips.append(time.monotonic() - sent_at)
                if series.on_first_reply and len(series.trips) == 1:
                    series.on_first_reply()


class Series:
    """Requests of one size to one address. ``trips`` has the seconds that each reply took."""

    def __init__(
        self, address: str, size: int = SMALL, on_first_reply: Callable[[], object] | None = None
    ) -> None:
        self.address, self.size, self.on_first_reply = address, size, on_first_reply
        self.sent = 0
        self.trips: list[float] = []
        self.error = ""

    def __str__(self) -> str:
        """``SENT ANSWERED MILLISECONDS ERRNO``, with the shortest round trip, and "-" for none."""
        shortest = f"{1000 * min(self.trips):.3f}" if self.trips else "-"
        return f"{self.sent} {len(self.trips)} {shortest} {self.error or '-'}"
