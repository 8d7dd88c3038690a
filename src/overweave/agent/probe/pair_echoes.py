"""ICMP echo requests between hosts: round trip, loss, and the largest packet that passes unfragmented.

The receiver's kernel answers them. Its program counts them, so that loss has a direction.
"""

from __future__ import annotations

import socket
import struct
import time
from functools import partial

from overweave.agent.linux.sockets import disable_fragmentation, enlarge_receive_buffer, format_errno_name
from overweave.agent.runtime.loop import EventLoop

from .icmp import SMALL_PING_BYTES, EchoSocket
from .sending import send_each

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

FIRST_COUNT, COUNT_ON_LOSS = 10, 30
FULL_SIZE_SEQUENCE, MTU_SEARCH_SEQUENCE = 100, 200
"""Where the sequence numbers begin of full-size requests, and of those that search for a smaller MTU."""
RETRY_SECONDS, DEADLINE_SECONDS, READ_PAUSE_SECONDS = 0.3, 0.9, 0.5
"""Seconds."""
COMMON_MTUS = (
    *(8951, 8901, 8500, 4352, 2304, 1550, 1500, 1492, 1484, 1480, 1476, 1472, 1468, 1464, 1460, 1454, 1450),
    *(1446, 1442, 1438, 1434, 1430, 1426, 1422, 1420, 1418, 1414, 1412, 1410, 1406, 1402, 1400, 1398, 1396),
    *(1392, 1390, 1384, 1380, 1372, 1370, 1360, 1350, 1342, 1330, 1320, 1310, 1300, 1280, 1250, 1230, 1200),
    *(1100, 1000, 576),
)
ECHO_BODY = struct.Struct("!H8sHH")
"""Sequence number, token, sender, receiver. It follows the type, code, checksum and identifier."""
ECHO_BODY_OFFSET = 6


class PeerEchoSeries:
    """The record of the small and full-size pings sent to one peer, and of their replies.

    - ``sent``: the number of small pings sent.
    - ``round_trips``: the round-trip times of the answered small pings, in seconds.
    - ``full_passes``: whether a full-size ping was answered.
    - ``error``: the errno name of the last socket error; "" for none.
    """

    def __init__(self, address: str) -> None:
        self.address = address
        self.sent = 0
        self.round_trips: list[float] = []
        self.full_passes = False
        self.error = ""
        self._unanswered: dict[int, float] = {}

    def send(self, sequence: int, now: float) -> None:
        """Record that a request was sent at the time ``now``."""
        self.sent += sequence < FULL_SIZE_SEQUENCE
        self._unanswered[sequence] = now

    def answer(self, sequence: int, now: float) -> None:
        """Record a reply: the round trip of a small request, or that a full-size request got through."""
        if (sent_at := self._unanswered.pop(sequence, None)) is None:
            return
        if sequence < FULL_SIZE_SEQUENCE:
            self.round_trips.append(now - sent_at)
        elif sequence < MTU_SEARCH_SEQUENCE:
            self.full_passes = True

    def record_error(self, error: OSError) -> None:
        self.error = format_errno_name(error)

    def is_lossy(self) -> bool:
        """Return whether any small ping is unanswered."""
        return len(self.round_trips) < self.sent

    def is_complete(self) -> bool:
        """Return whether enough small pings were sent, and all of them and a full-size ping were answered."""
        return self.sent >= FIRST_COUNT and self.full_passes and not self.is_lossy()

    def should_send(self, sequence: int) -> bool:
        """Return whether the scheduled request with this sequence number is still needed."""
        if sequence < FIRST_COUNT:
            return True
        if sequence < FULL_SIZE_SEQUENCE:
            return self.is_lossy() if sequence == FIRST_COUNT else self.sent > FIRST_COUNT
        return not self.full_passes and (sequence < MTU_SEARCH_SEQUENCE or bool(self.round_trips))


class ReceivedEchoes:
    """The echo requests received from one peer: the sequence numbers of the small requests, and the size of
    the largest in bytes."""

    def __init__(self) -> None:
        self.small: set[int] = set()
        self.largest = 0


def build_echo_schedule(mtu: int) -> list[tuple[float, int, int]]:
    """Return the schedule of pings to one peer, as (delay in seconds, sequence number, size in bytes). It
    includes the retries and the MTU search, which are sent only if needed."""
    sizes = [mtu, *(size for size in COMMON_MTUS if size < mtu)]
    extra_requests = range(COUNT_ON_LOSS - FIRST_COUNT)
    return [
        *((n * 0.008, n, SMALL_PING_BYTES) for n in range(FIRST_COUNT)),
        *((0.004 + n * 0.08, FULL_SIZE_SEQUENCE + n, mtu) for n in range(3)),
        *((RETRY_SECONDS + n * 0.012, FIRST_COUNT + n, SMALL_PING_BYTES) for n in extra_requests),
        *(
            (RETRY_SECONDS + attempt * 0.2, MTU_SEARCH_SEQUENCE + 100 * attempt + n, size)
            for attempt in (0, 1)
            for n, size in enumerate(sizes)
        ),
    ]


class HostPairPinger:
    """A pinger that measures loss, round trip and MTU to other hosts, and counts the pings that they send
    here."""

    def __init__(self, loop: EventLoop, sock: socket.socket, token: str, number: int, mtu: int) -> None:
        self.arrived: dict[int, ReceivedEchoes] = {}
        self._loop, self._sock, self._number, self._mtu = loop, sock, number, mtu
        self._token = bytes.fromhex(token)
        self._echoes = EchoSocket(sock, self._record_message)
        self._series: dict[int, PeerEchoSeries] = {}
        self._expired = False
        disable_fragmentation(sock)
        sock.setblocking(False)
        self._may_rest = enlarge_receive_buffer(sock)
        self._watch_socket()

    def start(self, peers: Mapping[int, str], delay: float = 0) -> None:
        """Schedule the echo requests to all peers, which are given as addresses by host number."""
        self._series = {peer: PeerEchoSeries(address) for peer, address in peers.items()}
        self._watch_socket()
        for offset_seconds, sequence, size in build_echo_schedule(self._mtu):
            self._loop.call_later(delay + offset_seconds, partial(self._send_to_peers, sequence, size))
        self._loop.call_later(DEADLINE_SECONDS, self._expire)

    def is_done(self) -> bool:
        """Return whether all peers have answered their pings, or the deadline has passed."""
        return self._expired or all(series.is_complete() for series in self._series.values())

    def stop(self) -> dict[int, PeerEchoSeries]:
        """Stop sending, and return the ping results of each peer, by host number."""
        series, self._series = self._series, {}
        return series

    def read(self) -> None:
        """Read all pending packets, counting the peers' requests and recording the replies to ours."""
        self._echoes.read_messages()

    def _record_message(self, _address: str, packet: bytes) -> None:
        """Count a peer's echo request, or record a reply to ours. Ignore packets that are not of this run."""
        if len(packet) < ECHO_BODY_OFFSET + ECHO_BODY.size:
            return
        sequence, token, sender, receiver = ECHO_BODY.unpack_from(packet, ECHO_BODY_OFFSET)
        if token != self._token:
            return
        if packet[0] == self._echoes.request_type and receiver == self._number:
            arrived = self.arrived.setdefault(sender, ReceivedEchoes())
            arrived.largest = max(arrived.largest, self._echoes.ip_header_bytes + len(packet))
            if sequence < FULL_SIZE_SEQUENCE:
                arrived.small.add(sequence)
        elif packet[0] == self._echoes.reply_type and sender == self._number and receiver in self._series:
            self._series[receiver].answer(sequence, time.monotonic())

    def _expire(self) -> None:
        """Note that the deadline for ping replies has passed."""
        self._expired = True

    def _watch_socket(self) -> None:
        """Have the event loop read the ICMP socket when packets arrive."""
        self._loop.on_readable(self._sock, self._on_readable)

    def _on_readable(self) -> None:
        """Read the waiting ICMP packets.

        While this host only counts its peers' pings, and the receive buffer is large enough, pause reading
        briefly afterwards to avoid waking up for each packet.
        """
        self.read()
        # Outside its own turn it only counts, and need not wake up for each packet.
        if self._may_rest and not self._series:
            self._loop.on_readable(self._sock, None)
            self._loop.call_later(READ_PAUSE_SECONDS, self._watch_socket)

    def _send_to_peers(self, sequence: int, size: int) -> None:
        """Send a ping of ``size`` bytes to each peer that still needs this sequence number."""
        on_error = PeerEchoSeries.record_error if sequence < FULL_SIZE_SEQUENCE else None
        send_each(self._prepare_requests(sequence, size), on_error, self._echoes.read_messages)

    def _prepare_requests(
        self, sequence: int, size: int
    ) -> Iterator[tuple[PeerEchoSeries, Callable[[], object]]]:
        """For each peer that still needs the ping numbered ``sequence``, yield the peer's ping record and
        a function that sends the ping. Call it at once: the send time is already recorded."""
        for peer, series in self._series.items():
            if series.should_send(sequence):
                body = ECHO_BODY.pack(sequence, self._token, self._number, peer)
                transmit = self._echoes.prepare_request(series.address, body, size)
                series.send(sequence, time.monotonic())
                yield series, transmit
