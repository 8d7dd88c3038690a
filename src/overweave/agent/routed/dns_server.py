"""The parts of a DNS server: it parses queries, builds answers, and serves TCP clients in threads."""

from __future__ import annotations

import contextlib
import random
import socket
import struct
import threading
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple, Tuple

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from io import BufferedReader

    from overweave.agent.runtime.loop import EventLoop

    Task = Callable[[], object]

Record = Tuple[int, bytes]
"""The type of a record, and its data."""

A, PTR, MX, AAAA, OPT = 1, 12, 15, 28, 41
CLASS_IN = b"\0\1"
HEADER_BYTES, TTL = 12, 1
ANSWER, TRUNCATED, SERVER_FAILURE, NO_SUCH_NAME = 0x8480, 0x0200, 2, 3
"""Flags. An answer is authoritative, and says that recursion is available: some clients want both."""
PLAIN_BYTES, UDP_BYTES, TCP_BYTES = 512, 16384, 0xFFFF
"""Largest answers: without EDNS, with it, and by TCP. They travel only over the loopback interface."""
MAX_THREADS, MAX_THREADS_PER_SOCKET = 512, 16
CLIENT_SECONDS = 15
"""The timeout for TCP clients and forwarded queries.

An engine tries up to three outside servers, for 4 s each.
"""


class DnsQuestion(NamedTuple):
    """The question of a DNS query.

    - ``head``: the bytes of the query message up to the end of the question.
    - ``kind``: the requested record type.
    - ``room``: the size limit of a UDP answer, in bytes.
    """

    head: bytes
    name: bytes
    kind: int
    room: int


def encode_name(name: str) -> bytes:
    """Encode a name in DNS wire format, in lower case and without the terminating zero byte."""
    return b"".join(bytes([len(label)]) + label for label in name.lower().encode().split(b"."))


def is_single_label(name: bytes) -> bool:
    return len(name) == 1 + name[0]


def parse_question(message: bytes) -> DnsQuestion | None:
    """Parse a query with one question, and return None for anything else."""
    size = len(message)
    if size < HEADER_BYTES or message[2] & 0xF8 or message[4:6] != b"\0\1":
        return None
    offset, limit = HEADER_BYTES, min(size, HEADER_BYTES + 255)
    while offset < limit and 0 < message[offset] < 64:
        offset += 1 + message[offset]
    end = offset + 5
    if offset >= limit or end > size or message[offset] or message[offset + 3 : end] != CLASS_IN:
        return None
    room = PLAIN_BYTES
    if message[end : end + 3] == bytes((0, 0, OPT)):
        room = min(max(int.from_bytes(message[end + 3 : end + 5], "big"), PLAIN_BYTES), UDP_BYTES)
    return DnsQuestion(
        message[:end],
        message[HEADER_BYTES:offset].lower(),
        message[offset + 1] << 8 | message[offset + 2],
        room,
    )


def build_answer(question: DnsQuestion, records: Sequence[Record], max_bytes: int) -> bytes:
    """Answer with those of a name's ``records`` that have the wanted type, in random order."""
    data = [data for kind, data in records if kind == question.kind]
    random.shuffle(data)
    body, count = question.head[HEADER_BYTES:], 0
    for record_data in data:
        record = (
            struct.pack("!HH2sIH", 0xC000 | HEADER_BYTES, question.kind, CLASS_IN, TTL, len(record_data))
            + record_data
        )
        if HEADER_BYTES + len(body) + len(record) > max_bytes:
            break
        body, count = body + record, count + 1
    flags = ANSWER | (question.head[2] & 1) << 8 | (0 if records else NO_SUCH_NAME)
    if count < len(data):
        flags |= TRUNCATED
    return question.head[:2] + struct.pack("!5H", flags, 1, count, 0, 0) + body


def build_server_failure(query: bytes) -> bytes:
    """Turn a query into the reply SERVFAIL, after which a client tries its next server."""
    flags = int.from_bytes(query[2:4], "big") | ANSWER | SERVER_FAILURE
    return query[:2] + flags.to_bytes(2, "big") + query[4:]


def serve_stream(client: socket.socket, answer: Callable[[bytes], bytes]) -> None:
    """Answer a TCP client's queries until it closes the connection, or is silent for too long."""
    with contextlib.suppress(OSError), client, client.makefile("rb") as stream:
        client.settimeout(CLIENT_SECONDS)
        while (query := _read_message(stream)) and (reply := answer(query)):
            _write_message(client, reply)


def forward_query(sock: socket.socket, server: tuple[str, int], query: bytes) -> bytes:
    """Send a DNS query to ``server``, and return the reply. ``sock`` is an unconnected UDP or TCP socket,
    and is closed afterwards. Raises `OSError`."""
    with sock:
        sock.settimeout(CLIENT_SECONDS)
        sock.connect(server)
        if sock.type == socket.SOCK_DGRAM:
            sock.send(query)
            return sock.recv(TCP_BYTES)
        _write_message(sock, query)
        with sock.makefile("rb") as stream:
            return _read_message(stream)


def _read_message(stream: BufferedReader) -> bytes:
    return stream.read(int.from_bytes(stream.read(2), "big"))


def _write_message(sock: socket.socket, message: bytes) -> None:
    sock.sendall(struct.pack("!H", len(message)) + message)


class WorkerThreads:
    """The threads that serve DNS requests which may block. Each listening socket has a limit, so that no
    container can use up all threads."""

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._running: dict[threading.Thread, socket.socket] = {}
        self._is_draining = False

    def start_next(self, sock: socket.socket, read_task: Callable[[], Task]) -> None:
        """Start a thread for the next request on a readable socket.

        ``read_task`` reads from the socket, and returns the work to do. Past the thread limits, clients wait
        in the kernel's queue.
        """
        self._forget_finished()
        is_full = Counter(self._running.values())[sock] >= MAX_THREADS_PER_SOCKET
        if is_full or self._is_draining or len(self._running) >= MAX_THREADS:
            self._loop.pause(sock, 0.01)
            return
        with contextlib.suppress(OSError):
            thread = threading.Thread(target=read_task(), daemon=True)
            self._running[thread] = sock
            thread.start()

    def drain(self) -> bool:
        """Stop accepting work, and return whether all threads have finished."""
        self._is_draining = True
        self._forget_finished()
        return not self._running

    def _forget_finished(self) -> None:
        self._running = {thread: sock for thread, sock in self._running.items() if thread.is_alive()}
