"""TCP between two agents: a connection, and a stream that must arrive unchanged."""

from __future__ import annotations

import contextlib
import errno
import socket
import struct
import time

from .loop import BURST, Loop
from .sockets import error_name, family_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

PAYLOAD = 1 << 20
"""Bytes of a stream."""
CHUNK = 1 << 18
RIGHT, WRONG = b"right\n", b"wrong\n"
PER_ADDRESS = 4
"""Connections that are held for one address, so that a stranger can't use up all file descriptors."""
IDLE_SECONDS = 1.0


def stream_of(token: str) -> bytes:
    """The token, then bytes without a pattern that a cut or a swap of segments would survive."""
    # A prime number of different words, so that the period is no multiple of a segment's size.
    words = range(int(token[:4], 16), 1 << 32, 262147)[:16381]
    block = struct.pack(f"!{len(words)}I", *words)
    return (token.encode() + block * (1 + PAYLOAD // len(block)))[:PAYLOAD]


class Receiver:
    """Listens at a free port, and answers whether each stream is the expected one. Raises `OSError`."""

    def __init__(self, loop: Loop, address: str, token: str, stream: bytes) -> None:
        self._loop, self._token, self._stream = loop, token.encode(), stream
        self.clients: list[str] = []
        self.listener = socket.socket(family_of(address))
        self.listener.setblocking(False)
        self.listener.bind((address, 0))
        self.listener.listen(socket.SOMAXCONN)
        self.port: int = self.listener.getsockname()[1]
        loop.on_readable(self.listener, self._accept)

    def _accept(self) -> None:
        for _ in range(BURST):
            try:
                sock, (client, *_) = self.listener.accept()
            except OSError as e:
                if e.errno in (errno.EMFILE, errno.ENFILE):
                    # It stays readable for as long as no file descriptor is free.
                    self._loop.on_readable(self.listener, None)
                    self._loop.after(0.1, lambda: self._loop.on_readable(self.listener, self._accept))
                return
            if self.clients.count(client) < PER_ADDRESS:
                self._serve(sock, client)
            else:
                sock.close()

    def _serve(self, sock: socket.socket, client: str) -> None:
        position, answered = 0, False

        def receive() -> None:
            nonlocal position, answered
            try:
                chunk = sock.recv(CHUNK)
            except BlockingIOError:
                return
            except OSError:
                chunk = b""
            token = self._token[position : position + len(chunk)]
            if not chunk or not chunk.startswith(token):
                self._loop.close(sock)
                self.clients.remove(client)
                return
            right = self._stream.startswith(chunk, position)
            position += len(chunk)
            # It reads on after a wrong byte: to close now would reset the connection, and lose the answer.
            if not answered and (not right or position == len(self._stream)):
                answered = True
                with contextlib.suppress(OSError):
                    sock.send(RIGHT if right else WRONG)

        self.clients.append(client)
        sock.setblocking(False)
        self._loop.on_readable(sock, receive)


class Sender:
    """Connects to a `Receiver`. ``outcome`` becomes the milliseconds that it took, or an error's name."""

    def __init__(self, loop: Loop, address: str, port: int, timeout: float) -> None:
        self._loop, self._timeout = loop, timeout
        self._began = time.monotonic()
        self.outcome = ""
        self.connected = False
        try:
            self._socket = socket.socket(family_of(address))
        except OSError as e:
            self.outcome = error_name(e)
            return
        self._socket.setblocking(False)
        # Progress shows only when the buffer has room: with a large one, a slow stream would seem stalled.
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
        error = self._socket.connect_ex((address, port))
        if error != errno.EINPROGRESS:
            self._conclude(error)
            return
        loop.on_writable(
            self._socket, lambda: self._conclude(self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        )
        loop.after(timeout, lambda: None if self.outcome else self._conclude(errno.ETIMEDOUT))

    def _conclude(self, error: int) -> None:
        self.connected = not error
        if error:
            self.outcome = error_name(OSError(error, ""))
            self._loop.close(self._socket)
        else:
            self.outcome = f"{1000 * (time.monotonic() - self._began):.3f}"
            self._loop.on_writable(self._socket, None)

    def close(self) -> None:
        if self.connected:
            self.connected = False
            self._loop.close(self._socket)

    def send(self, stream: bytes, on_end: Callable[[str], object], on_idle: Callable[[], object]) -> None:
        """``on_end`` gets "ok", or what went wrong. ``on_idle`` is called once: when the stream ends or
        stalls, so that the next one need not wait for its timeout."""
        position, moved, busy = 0, time.monotonic(), True

        def idle() -> None:
            nonlocal busy
            if busy:
                busy = False
                on_idle()

        def end(outcome: str) -> None:
            self.close()
            on_end(outcome)
            idle()

        def write() -> None:
            nonlocal position, moved
            position += self._socket.send(memoryview(stream)[position : position + CHUNK])
            moved = time.monotonic()
            if position == len(stream):
                self._loop.on_writable(self._socket, None)

        def read() -> None:
            end({RIGHT: "ok", b"": "closed"}.get(self._socket.recv(64), "other bytes came"))

        def attempt(action: Callable[[], None]) -> None:
            try:
                action()
            except BlockingIOError:
                pass
            except OSError as e:
                end(error_name(e))

        def watch() -> None:
            if not self.connected:
                return
            stalled = time.monotonic() - moved
            if stalled > self._timeout:
                end(f"stalled after {position} bytes")
            elif stalled > IDLE_SECONDS:
                idle()
            self._loop.after(0.05, watch)

        self._loop.on_writable(self._socket, lambda: attempt(write))
        self._loop.on_readable(self._socket, lambda: attempt(read))
        watch()
