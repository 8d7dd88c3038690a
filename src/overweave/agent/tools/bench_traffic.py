"""The traffic of a benchmark. Its loops do as little as they can, or they would measure Python: sockets
block, and a signal ends the wait."""

from __future__ import annotations

import contextlib
import errno
import signal
import socket
from collections import defaultdict
from time import monotonic

from overweave.agent.linux.sockets import format_errno_name, get_address_family
from overweave.agent.runtime.protocol import report

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping

STREAM, REQUESTS, DATAGRAMS = "stream", "requests", "datagrams"
MESSAGE_BYTES, CHUNK_BYTES = 64, 1 << 17
GRACE_SECONDS = 3
"""Seconds that something may take to begin or to end."""
LOST_AFTER_SECONDS, IDLE_AFTER_SECONDS = 0.25, 0.02
"""Seconds until a datagram is lost, and until no next one is expected."""
BUCKETS_PER_LINE = 50
"""Workers share the output, and only short writes are atomic."""


def set_deadline(seconds: float) -> None:
    """Arrange for `TimeoutError` to be raised after ``seconds``, replacing any earlier deadline."""

    def raise_timeout(*_: object) -> None:
        raise TimeoutError

    signal.signal(signal.SIGALRM, raise_timeout)
    # It repeats, because a signal just before a system call does not interrupt that call.
    signal.setitimer(signal.ITIMER_REAL, seconds, 1)


def format_histogram(counts: Mapping[int, int]) -> list[str]:
    """Return sorted ``MICROSECONDS:COUNT`` buckets. Three digits are kept, so each time is within one per
    cent."""
    rounded: dict[int, int] = defaultdict(int)
    for micros, count in sorted(counts.items()):
        rounded[micros - micros % 10 ** max(len(str(micros)) - 3, 0)] += count
    return [f"{micros}:{count}" for micros, count in rounded.items()]


def serve_connection(token: str, connection: socket.socket) -> None:
    """Serve a benchmark client that presents ``token``: measure its bulk transfer or echo its requests, as
    its first message asks."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client_token, kind, number, stream, seconds = connection.recv(MESSAGE_BYTES, socket.MSG_WAITALL).split()
    if client_token != token.encode():
        return
    if kind.decode() == STREAM:
        report(token, "received", int(number), int(stream), *_receive_stream(connection, float(seconds)))
        return
    set_deadline(float(seconds) + 2 * GRACE_SECONDS)
    while request := connection.recv(MESSAGE_BYTES, socket.MSG_WAITALL):
        connection.send(request)


def _receive_stream(connection: socket.socket, seconds: float) -> tuple[int, int]:
    """Read a TCP stream, and return the bytes received and the microseconds taken. The first bytes start the
    clock, and are not counted."""
    buffer = bytearray(CHUNK_BYTES)
    total, first, last = 0, 0.0, 0.0
    with contextlib.suppress(OSError):
        set_deadline(GRACE_SECONDS)
        connection.recv_into(buffer)
        first = last = monotonic()
        set_deadline(seconds)
        while size := connection.recv_into(buffer):
            total, last = total + size, monotonic()
    set_deadline(GRACE_SECONDS)
    # The burst before a stall is not the speed of the path, so the silence after it counts, too.
    has_stalled = last - first < seconds / 2
    return total, int(1e6 * (seconds if has_stalled else last - first))


def echo_datagrams(token: str, sock: socket.socket) -> None:
    """Echo datagrams until they pause, or one without the token arrives.

    This blocks, because going through the event loop would lengthen each round trip.
    """
    prefix = f"{token} ".encode()
    sock.settimeout(IDLE_AFTER_SECONDS)
    with contextlib.suppress(OSError):
        while True:
            data, source = sock.recvfrom(MESSAGE_BYTES)
            if not data.startswith(prefix):
                return
            sock.sendto(data, source)


class TrafficSender:
    """The sending end of one benchmark measurement."""

    def __init__(self, token: str, number: str, target: tuple[str, int], seconds: float) -> None:
        self._token, self._number, self._target, self._seconds = token, number, target, seconds

    def send(self, kind: str, stream: int) -> None:
        """Connect to the target, send one stream of the given kind of traffic, and report any failure."""
        protocol = socket.SOCK_DGRAM if kind == DATAGRAMS else socket.SOCK_STREAM
        try:
            with socket.socket(get_address_family(self._target[0]), protocol) as sock:
                sock.connect(self._target)
                set_deadline(self._seconds + (GRACE_SECONDS if kind == STREAM else 2 * GRACE_SECONDS))
                if kind != DATAGRAMS:
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    sock.sendall(self._build_message(kind, self._number, stream, self._seconds))
                {
                    STREAM: self._send_stream,
                    REQUESTS: self._time_tcp_round_trips,
                    DATAGRAMS: self._time_udp_round_trips,
                }[kind](sock)
        except OSError as error:
            report(self._token, "failed", self._number, format_errno_name(error))

    def _build_message(self, *words: object) -> bytes:
        """Join the run's token and the words into a message padded to the fixed size."""
        return " ".join(map(str, (self._token, *words))).encode().ljust(MESSAGE_BYTES)

    def _send_stream(self, sock: socket.socket) -> None:
        """Send bulk data until the receiver has measured long enough and closes the connection."""
        chunk = bytes(CHUNK_BYTES)
        with contextlib.suppress(OSError):
            while True:
                sock.send(chunk)

    def _time_tcp_round_trips(self, sock: socket.socket) -> None:
        request = bytes(MESSAGE_BYTES)
        counts: dict[int, int] = defaultdict(int)
        start = before = monotonic()
        while before - start < self._seconds:
            sock.send(request)
            if not sock.recv(MESSAGE_BYTES, socket.MSG_WAITALL):
                raise OSError(errno.ECONNRESET, "the receiver has hung up")
            after = monotonic()
            counts[int(1e6 * (after - before))] += 1
            before = after
        self._report_round_trips(counts, 0, before - start)

    def _time_udp_round_trips(self, sock: socket.socket) -> None:
        sock.settimeout(LOST_AFTER_SECONDS)
        request, sent, lost = self._build_message()[:-8], 0, 0
        counts: dict[int, int] = defaultdict(int)
        start = monotonic()
        while (before := monotonic()) - start < self._seconds:
            sent += 1
            numbered = request + sent.to_bytes(8, "big")
            sock.send(numbered)
            try:
                while sock.recv(MESSAGE_BYTES) != numbered:
                    pass  # The late answer to one that counts as lost.
                counts[int(1e6 * (monotonic() - before))] += 1
            except socket.timeout:
                lost += 1
        if not counts:
            raise TimeoutError
        self._report_round_trips(counts, lost, before - start)

    def _report_round_trips(self, counts: Mapping[int, int], lost: int, seconds: float) -> None:
        """Print the latency histogram (``counts`` by microseconds), the lost requests and the test's
        duration."""
        buckets = format_histogram(counts)
        for offset in range(0, len(buckets), BUCKETS_PER_LINE):
            report(self._token, "trips", self._number, *buckets[offset : offset + BUCKETS_PER_LINE])
        report(self._token, "rate", self._number, lost, int(1e6 * seconds))
