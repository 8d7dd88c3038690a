"""How monitors tell each other of their containers, and which of them a monitor asks.

Each host is the only authority for its own containers. A request is the line ``NONCE SECONDS MAC``, which
asks for a listing of at most this age. The answer is a line with its MAC, then the listing as JSON; null if
the host's engine does not answer. The MACs prove the fleet's key, and that of an answer also its host.
A monitor that reads format 2 begins its nonce with "2-", which one of format 1 ignores.
"""

from __future__ import annotations

import hmac
import os
import socket
import time
from typing import TYPE_CHECKING

from .records import FIELDS_IN_FORMAT_1, Endpoint, Host, Listing, encode, parse

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

CONNECT_SECONDS, ANSWER_SECONDS = 1.5, 8.0
MOST_BYTES = 2 << 20
"""Of an answer. That is room for 10,000 endpoints."""
RING, MOST_KEPT = 2, 5


def _mac(key: bytes, *parts: bytes) -> bytes:
    return hmac.digest(key, b"\0".join(parts), "sha256").hex().encode()


def answer(key: bytes, host: str, listing: Callable[[int], Listing | None], request: bytes) -> bytes | None:
    """None while the request is incomplete. A stranger gets nothing."""
    if b"\n" not in request:
        return None
    asked, _, mac = request.rstrip(b"\n").rpartition(b" ")
    seconds = asked.partition(b" ")[2]
    if not (hmac.compare_digest(mac, _mac(key, b"ask", asked)) and seconds.isdigit() and len(seconds) < 5):
        return b""
    found = listing(int(seconds))
    fields = None if asked.startswith(b"2-") else FIELDS_IN_FORMAT_1[Endpoint]
    body = encode(found and ([endpoint[:fields] for endpoint in found.endpoints], found.published)).encode()
    return _mac(key, b"answer", asked, host.encode(), body) + b"\n" + body


def fetch(key: bytes, host: Host, port: int, seconds: int, timeout: float = ANSWER_SECONDS) -> Listing | None:
    """None if that host's engine does not answer. Raises `OSError`, and `ValueError` for a wrong answer."""
    asked = f"2-{os.urandom(16).hex()} {seconds}".encode()
    deadline, data = time.monotonic() + timeout, bytearray()
    with socket.create_connection((host.inner_address, port), CONNECT_SECONDS) as sock:
        sock.sendall(asked + b" " + _mac(key, b"ask", asked) + b"\n")
        while len(data) <= MOST_BYTES:
            sock.settimeout(max(deadline - time.monotonic(), 0.001))
            if not (chunk := sock.recv(1 << 16)):
                break
            data += chunk
        else:
            raise ValueError(f"its answer has more than {MOST_BYTES >> 20} MiB")
    mac, _, body = bytes(data).partition(b"\n")
    if not hmac.compare_digest(mac, _mac(key, b"answer", asked, host.name.encode(), body)):
        raise ValueError("it has another key, or is another host")
    if (value := parse(body)) is None:
        return None
    listing = Listing.decode(value)
    if {e.host for e in listing.endpoints}.union(port.host for port in listing.published) - {host.name}:
        raise ValueError("it lists containers of another host")
    return listing


class Neighbours:
    """A host's work does not grow with the fleet. It probes the next `RING` hosts in each round, and one of
    the others in turn. It keeps a few of those: while something fails with them, or while they alone share
    one of its networks."""

    def __init__(self, others: Sequence[Host]) -> None:
        self._ring, self._turns = others[:RING], others[RING:]
        self._kept: list[Host] = []
        self._turn = 0

    @property
    def now(self) -> list[Host]:
        return [*self._ring, *self._kept, *filter(None, [self.in_turn])]

    @property
    def in_turn(self) -> Host | None:
        """The one that is probed in this round only."""
        host = self._turns[self._turn % len(self._turns)] if self._turns else None
        return None if host in self._kept else host

    def advance(self, own: Listing, others: Mapping[str, Listing], failing: Collection[str]) -> None:
        lacking = {endpoint.network_id for endpoint in own.endpoints}
        kept = []
        for host in self.now:
            shared = lacking.intersection(e.network_id for e in others.get(host.name, Listing()).endpoints)
            lacking -= shared
            if host not in self._ring and (shared or host.name in failing):
                kept.append(host)
        self._kept = sorted(kept, key=lambda host: host.name not in failing)[:MOST_KEPT]
        self._turn += 1
