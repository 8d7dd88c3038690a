"""Sends ICMP echo requests over IPv4 and IPv6, and reads what comes back."""

from __future__ import annotations

import itertools
import socket

from overweave.agent.linux.packets import IPV4_HEADER, IPV6_HEADER, build_echo_request
from overweave.agent.linux.sockets import read_payloads_with_senders

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

ECHO_REPLY, UNREACHABLE, ECHO_REQUEST, TIME_EXCEEDED = 0, 3, 8, 11
ECHO_REQUEST6, ECHO_REPLY6 = 128, 129
SMALL_PING_BYTES = 84
"""Bytes of a small request with its IP header, as ping sends it."""


class EchoSocket:
    """Sends echo requests (pings) through a raw ICMP socket.

    - ``on_message``: called with the sender and the bytes of each ICMP message received.
    - ``max_burst``: the maximum number of messages to read at a time; None for no limit.
    - ``ttl``: the TTL of the message that is being reported.
    """

    def __init__(
        self, raw: socket.socket, on_message: Callable[[str, bytes], object], max_burst: int | None = None
    ) -> None:
        self._raw, self._on_message, self._max_burst = raw, on_message, max_burst
        self.ttl = 0
        self.request_type, self.reply_type, self.ip_header_bytes = (
            (ECHO_REQUEST, ECHO_REPLY, IPV4_HEADER)
            if raw.family == socket.AF_INET
            else (ECHO_REQUEST6, ECHO_REPLY6, IPV6_HEADER)
        )

    def prepare_request(
        self, address: str, body: bytes, size: int, identifier: int = 0
    ) -> Callable[[], object]:
        """Return the function that transmits an echo request. See `build_echo_request` for the arguments."""
        request = build_echo_request(body, size - self.ip_header_bytes + IPV4_HEADER, identifier)
        # The kernel writes the checksum of ICMPv6.
        packet = bytes([self.request_type]) + request[1:]
        return lambda: self._raw.sendto(packet, (address, 0))

    def read_messages(self) -> None:
        """Pass the waiting ICMP messages, with their senders, to the ``on_message`` callback."""
        for message, sender, ttl in itertools.islice(read_payloads_with_senders(self._raw), self._max_burst):
            self.ttl = ttl
            self._on_message(sender, message)
