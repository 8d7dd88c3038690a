"""The traffic of a benchmark. Its loops do as little as they can, or they would measure Python: sockets
block, and a signal ends the wait."""

from __future__ import annotations

import contextlib
import errno
import signal
import socket
from collections import defaultdict
from time import monotonic

from .protocol import report
from .sockets import error_name, family_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping

STREAM, REQUESTS, DATAGRAMS = "stream", "requests", "datagrams"
MESSAGE_BYTES, CHUNK_BYTES = 64, 1 << 17
GRACE = 3
"""Seconds that something may take to begin or to end."""
LOST_AFTER, IDLE_AFTER = 0.25, 0.02
"""Seconds until a datagram is lost, and until no next one is expected."""
TIMES_PER_LINE = 50
"""Workers share the output, and only short writes are atomic."""


def set_deadline(seconds: float) -> None:
    """Raise `TimeoutError` then, in place of any earlier deadline."""

    def expire(*_: object) -> None:
        raise TimeoutError

    signal.signal(signal.SIGALRM, expire)
    # It repeats, because a signal just before a system call does not interrupt that call.
    signal.setitimer(signal.ITIMER_REAL, seconds, 1)


def histogram(counts: Mapping[int, int]) -> list[str]:
    """``MICROSECONDS:COUNT``, in order. Three digits are kept, so each time is within one per cent."""
    rounded: dict[int, int] = defaultdict(int)
    for micros, count in sorted(counts.items()):
        rounded[micros - micros % 10 ** max(len(str(micros)) - 3, 0)] += count
    return [f"{micros}:{count}" for micros, count in rounded.items()]


def serve(token: str, connection: socket.socket) -> None:
    """Receive a stream or answer requests, as the first message says."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    its_token, kind, number, stream, seconds = connection.recv(MESSAGE_BYTES, socket.MSG_WAITALL).split()
    if its_token != token.encode():
        return
    if kind.decode() == STREAM:
        report(token, "received", int(number), int(stream), *_receive(connection, float(seconds)))
        return
    set_deadline(float(seconds) + 2 * GRACE)
    while request := connection.recv(MESSAGE_BYTES, socket.MSG_WAITALL):
        connection.send(request)


def _receive(connection: socket.socket, seconds: float) -> tuple[int, int]:
    """Bytes and microseconds. The first bytes start the clock, and are not counted."""
    buffer = bytearray(CHUNK_BYTES)
    total, first, last = 0, 0.0, 0.0
    with contextlib.suppress(OSError):
        set_deadline(GRACE)
        connection.recv_into(buffer)
        first = last = monotonic()
        set_deadline(seconds)
        while size := connection.recv_into(buffer):
            total, last = total + size, monotonic()
    set_deadline(GRACE)
    # The burst before a stall is not the speed of the path, so the silence after it counts, too.
    has_stalled = last - first < seconds / 2
    return total, int(1e6 * (seconds if has_stalled else last - first))


def answer_datagrams(token: str, sock: socket.socket) -> None:
    """Return when they pause, or a stranger's comes. The event loop would add to each round trip."""
    prefix = f"{token} ".encode()
    sock.settimeout(IDLE_AFTER)
    with contextlib.suppress(OSError):
        while True:
            data, source = sock.recvfrom(MESSAGE_BYTES)
            if not data.startswith(prefix):
                return
            sock.sendto(data, source)


class Order:
    """One measurement, at its sender."""

    def __init__(self, token: str, number: str, target: tuple[str, int], seconds: float) -> None:
        self._token, self._number, self._target, self._seconds = token, number, target, seconds

    def send(self, kind: str, stream: int) -> None:
        protocol = socket.SOCK_DGRAM if kind == DATAGRAMS else socket.SOCK_STREAM
        try:
            with socket.socket(family_of(self._target[0]), protocol) as sock:
                sock.connect(self._target)
                set_deadline(self._seconds + (GRACE if kind == STREAM else 2 * GRACE))
                if kind != DATAGRAMS:
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    sock.sendall(self._message(kind, self._number, stream, self._seconds))
                {STREAM: self._stream, REQUESTS: self._requests, DATAGRAMS: self._datagrams}[kind](sock)
        except OSError as error:
            report(self._token, "failed", self._number, error_name(error))

    def _message(self, *words: object) -> bytes:
        return " ".join(map(str, (self._token, *words))).encode().ljust(MESSAGE_BYTES)

    def _stream(self, sock: socket.socket) -> None:
        """Until the receiver has had its time, and hangs up."""
        chunk = bytes(CHUNK_BYTES)
        with contextlib.suppress(OSError):
            while True:
                sock.send(chunk)

    def _requests(self, sock: socket.socket) -> None:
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
        self._report_trips(counts, 0, before - start)

    def _datagrams(self, sock: socket.socket) -> None:
        sock.settimeout(LOST_AFTER)
        request, sent, lost = self._message()[:-8], 0, 0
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
        self._report_trips(counts, lost, before - start)

    def _report_trips(self, counts: Mapping[int, int], lost: int, seconds: float) -> None:
        times = histogram(counts)
        for at in range(0, len(times), TIMES_PER_LINE):
            report(self._token, "trips", self._number, *times[at : at + TIMES_PER_LINE])
        report(self._token, "rate", self._number, lost, int(1e6 * seconds))
