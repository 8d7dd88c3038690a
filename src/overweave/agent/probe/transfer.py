"""TCP between two agents: a connection, and a stream that must arrive unchanged."""

from __future__ import annotations

import contextlib
import errno
import socket
import struct
import time

from overweave.agent.linux.sockets import format_errno_name, get_address_family
from overweave.agent.runtime.loop import MAX_BURST, EventLoop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

STREAM_BYTES = 1 << 20
"""Bytes of a stream."""
CHUNK_BYTES = 1 << 18
RIGHT, WRONG = b"right\n", b"wrong\n"
MAX_CLIENTS_PER_ADDRESS = 4
"""The limit on connections from one address, so that an unauthorized client can't use up all file
descriptors."""
IDLE_SECONDS = 1.0


def build_test_stream(token: str) -> bytes:
    """Return the data to transfer: the token, then bytes in which any cut or swap of segments shows."""
    # A prime number of different words, so that the period is no multiple of a segment's size.
    words = range(int(token[:4], 16), 1 << 32, 262147)[:16381]
    block = struct.pack(f"!{len(words)}I", *words)
    return (token.encode() + block * (1 + STREAM_BYTES // len(block)))[:STREAM_BYTES]


class StreamReceiver:
    """A TCP server on a free port that tells each client whether its test data arrived unchanged. Creating it
    may raise `OSError`."""

    def __init__(self, loop: EventLoop, address: str, token: str, stream: bytes) -> None:
        self._loop, self._token, self._stream = loop, token.encode(), stream
        self.clients: list[str] = []
        self.listener = socket.socket(get_address_family(address))
        self.listener.setblocking(False)
        self.listener.bind((address, 0))
        self.listener.listen(socket.SOMAXCONN)
        self.port: int = self.listener.getsockname()[1]
        loop.on_readable(self.listener, self._accept_clients)

    def _accept_clients(self) -> None:
        for _ in range(MAX_BURST):
            try:
                sock, (client, *_) = self.listener.accept()
            except OSError as e:
                if e.errno in (errno.EMFILE, errno.ENFILE):
                    # It stays readable for as long as no file descriptor is free.
                    self._loop.on_readable(self.listener, None)
                    self._loop.call_later(
                        0.1, lambda: self._loop.on_readable(self.listener, self._accept_clients)
                    )
                return
            if self.clients.count(client) < MAX_CLIENTS_PER_ADDRESS:
                self._verify_client_stream(sock, client)
            else:
                sock.close()

    def _verify_client_stream(self, sock: socket.socket, client: str) -> None:
        """Compare what a client sends with the expected test data, and reply "right" or "wrong"."""
        position, answered = 0, False

        def verify_next_chunk() -> None:
            nonlocal position, answered
            try:
                chunk = sock.recv(CHUNK_BYTES)
            except BlockingIOError:
                return
            except OSError:
                chunk = b""
            token = self._token[position : position + len(chunk)]
            if not chunk or not chunk.startswith(token):
                self._loop.close(sock)
                self.clients.remove(client)
                return
            is_correct = self._stream.startswith(chunk, position)
            position += len(chunk)
            # It reads on after a wrong byte: to close now would reset the connection, and lose the answer.
            if not answered and (not is_correct or position == len(self._stream)):
                answered = True
                with contextlib.suppress(OSError):
                    sock.send(RIGHT if is_correct else WRONG)

        self.clients.append(client)
        sock.setblocking(False)
        self._loop.on_readable(sock, verify_next_chunk)


class StreamSender:
    """A TCP client that sends test data to a `StreamReceiver`. ``outcome`` becomes the connect time in
    milliseconds, or an error's name."""

    def __init__(self, loop: EventLoop, address: str, port: int, timeout: float) -> None:
        self._loop, self._timeout = loop, timeout
        self._began = time.monotonic()
        self.outcome = ""
        self.connected = False
        try:
            self._socket = socket.socket(get_address_family(address))
        except OSError as e:
            self.outcome = format_errno_name(e)
            return
        self._socket.setblocking(False)
        # Progress shows only when the buffer has room: with a large one, a slow stream would seem stalled.
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
        error = self._socket.connect_ex((address, port))
        if error != errno.EINPROGRESS:
            self._record_connect_result(error)
            return
        loop.on_writable(
            self._socket,
            lambda: self._record_connect_result(self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)),
        )
        loop.call_later(
            timeout, lambda: None if self.outcome else self._record_connect_result(errno.ETIMEDOUT)
        )

    def _record_connect_result(self, error: int) -> None:
        self.connected = not error
        if error:
            self.outcome = format_errno_name(OSError(error, ""))
            self._loop.close(self._socket)
        else:
            self.outcome = f"{1000 * (time.monotonic() - self._began):.3f}"
            self._loop.on_writable(self._socket, None)

    def close(self) -> None:
        if self.connected:
            self.connected = False
            self._loop.close(self._socket)

    def send(self, stream: bytes, on_end: Callable[[str], object], on_idle: Callable[[], object]) -> None:
        """Start sending the stream, and wait in the event loop for the receiver's verdict.

        ``on_end`` gets "ok", or what went wrong. ``on_idle`` is called once: when the stream ends or
        stalls, so that the next one need not wait for its timeout.
        """
        position, last_progress, busy = 0, time.monotonic(), True

        def notify_idle_once() -> None:
            """Call ``on_idle``, at most once, so that the next transfer can start."""
            nonlocal busy
            if busy:
                busy = False
                on_idle()

        def finish_transfer(outcome: str) -> None:
            self.close()
            on_end(outcome)
            notify_idle_once()

        def write_next_chunk() -> None:
            nonlocal position, last_progress
            position += self._socket.send(memoryview(stream)[position : position + CHUNK_BYTES])
            last_progress = time.monotonic()
            if position == len(stream):
                self._loop.on_writable(self._socket, None)

        def read_verdict() -> None:
            """Read the receiver's reply on whether the data arrived unchanged, and end the transfer."""
            finish_transfer({RIGHT: "ok", b"": "closed"}.get(self._socket.recv(64), "other bytes came"))

        def run_or_fail_transfer(action: Callable[[], None]) -> None:
            """Run a socket action, and end the transfer with the error's name if it fails."""
            try:
                action()
            except BlockingIOError:
                pass
            except OSError as e:
                finish_transfer(format_errno_name(e))

        def watch_for_stall() -> None:
            """Poll for progress: call ``on_idle`` after a short stall, and fail the transfer after the
            timeout."""
            if not self.connected:
                return
            stalled = time.monotonic() - last_progress
            if stalled > self._timeout:
                finish_transfer(f"stalled after {position} bytes")
            elif stalled > IDLE_SECONDS:
                notify_idle_once()
            self._loop.call_later(0.05, watch_for_stall)

        self._loop.on_writable(self._socket, lambda: run_or_fail_transfer(write_next_chunk))
        self._loop.on_readable(self._socket, lambda: run_or_fail_transfer(read_verdict))
        watch_for_stall()
