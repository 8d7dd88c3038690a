"""How monitors tell each other of their containers, and which of them a monitor asks.

Each host is the only authority for its own containers. A request is the line ``NONCE SECONDS MAC``, which
asks for a listing of at most this age. The answer is a line with its MAC, then the listing as JSON; null if
the host's engine does not answer. The MACs prove the fleet's key, and that of an answer also its host.
A monitor that reads format 2 begins its nonce with "2-", which one of format 1 ignores. One that also reads
format 3, which adds the serving services, begins it with "2-3-", and for their versions with "2-3-4-".
"""

from __future__ import annotations

import hmac
import os
import socket
import time
from typing import TYPE_CHECKING

from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_json import FIELDS_IN_FORMAT_1, encode_json_word, load_json_text
from overweave.agent.model.records import Endpoint, Host

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

CONNECT_SECONDS, ANSWER_SECONDS = 1.5, 8.0
MAX_LISTING_BYTES = 2 << 20
"""The size limit of an answer, which has room for 10,000 endpoints."""
RING_NEIGHBOURS, MAX_KEPT_HOSTS = 2, 5


def compute_mac(key: bytes, *parts: bytes) -> bytes:
    return hmac.digest(key, b"\0".join(parts), "sha256").hex().encode()


def answer_listing_request(
    key: bytes, host: str, get_listing: Callable[[int], Listing | None], request: bytes
) -> bytes | None:
    """Answer another monitor's request with this host's signed list of containers and ports.

    Return None while the request is incomplete, and empty bytes unless it is signed with the shared
    ``key``. ``get_listing`` supplies the list, given the maximum age in seconds that the request allows.
    """
    if b"\n" not in request:
        return None
    signed_part, _, mac = request.rstrip(b"\n").rpartition(b" ")
    seconds = signed_part.partition(b" ")[2]
    if not (
        hmac.compare_digest(mac, compute_mac(key, b"ask", signed_part))
        and seconds.isdigit()
        and len(seconds) < 5
    ):
        return b""
    found = get_listing(int(seconds))
    fields = None if signed_part.startswith(b"2-") else FIELDS_IN_FORMAT_1[Endpoint]
    parts = 2 + signed_part.startswith(b"2-3-") + signed_part.startswith(b"2-3-4-")
    body = encode_json_word(
        found and ([endpoint[:fields] for endpoint in found.endpoints], *found[1:parts])
    ).encode()
    return compute_mac(key, b"answer", signed_part, host.encode(), body) + b"\n" + body


def fetch_peer_listing(
    key: bytes, host: Host, port: int, seconds: int, timeout: float = ANSWER_SECONDS
) -> Listing | None:
    """Fetch another monitor's list of containers and ports, at most ``seconds`` old, and verify it with the
    shared ``key``. Return None if that host's Docker engine does not answer.

    Raises `OSError`, and `ValueError` for an invalid answer.
    """
    signed_part = f"2-3-4-{os.urandom(16).hex()} {seconds}".encode()
    deadline, data = time.monotonic() + timeout, bytearray()
    with socket.create_connection((host.inner_address, port), CONNECT_SECONDS) as sock:
        sock.sendall(signed_part + b" " + compute_mac(key, b"ask", signed_part) + b"\n")
        while len(data) <= MAX_LISTING_BYTES:
            sock.settimeout(max(deadline - time.monotonic(), 0.001))
            if not (chunk := sock.recv(1 << 16)):
                break
            data += chunk
        else:
            raise ValueError(f"its answer has more than {MAX_LISTING_BYTES >> 20} MiB")
    mac, _, body = bytes(data).partition(b"\n")
    if not hmac.compare_digest(mac, compute_mac(key, b"answer", signed_part, host.name.encode(), body)):
        raise ValueError("it has another key, or is another host")
    if (value := load_json_text(body)) is None:
        return None
    listing = Listing.decode(value)
    if {e.host for e in listing.endpoints}.union(port.host for port in listing.published) - {host.name}:
        raise ValueError("it lists containers of another host")
    return listing


class PeerRotation:
    """Chooses the hosts to probe in each round, so that a host's work does not grow with the fleet.

    Every round has the `RING_NEIGHBOURS` hosts that follow this one in the host list, and one extra host,
    chosen round-robin. Up to `MAX_KEPT_HOSTS` extra hosts stay for later rounds (see `advance`).
    """

    def __init__(self, others: Sequence[Host]) -> None:
        self._ring, self._turns = others[:RING_NEIGHBOURS], others[RING_NEIGHBOURS:]
        self._kept: list[Host] = []
        self._turn = 0

    @property
    def now(self) -> list[Host]:
        """The hosts to probe in this round."""
        return [*self._ring, *self._kept, *filter(None, [self.rotating_host])]

    @property
    def rotating_host(self) -> Host | None:
        """The host that is probed in this round only, if any."""
        host = self._turns[self._turn % len(self._turns)] if self._turns else None
        return None if host in self._kept else host

    def advance(
        self, local_listing: Listing, others: Mapping[str, Listing], failing: Collection[str]
    ) -> None:
        """Choose the next round's hosts by moving on to the next extra host.

        An earlier extra host stays if it is named in ``failing``, or if it is needed to test a local
        network on which the hosts chosen before it have no containers.
        """
        uncovered_networks = {endpoint.network_id for endpoint in local_listing.endpoints}
        kept = []
        for host in self.now:
            shared = uncovered_networks.intersection(
                e.network_id for e in others.get(host.name, Listing()).endpoints
            )
            uncovered_networks -= shared
            if host not in self._ring and (shared or host.name in failing):
                kept.append(host)
        self._kept = sorted(kept, key=lambda host: host.name not in failing)[:MAX_KEPT_HOSTS]
        self._turn += 1
