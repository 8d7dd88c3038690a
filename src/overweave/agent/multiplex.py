"""Carries many TCP connections over one stream. Both ends of `fab forward` run this.

Each direction of a connection has a window: its sender stops until the other end has delivered what it got.
So a peer that does not read slows down only its own connection, and the buffers are bounded.
"""

from __future__ import annotations

import contextlib
import itertools
import queue
import socket
import struct
import threading

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

HEADER = struct.Struct("!BII")
"""A frame's kind, the number of its connection, and the length of the data behind it."""
OPEN, OPENED, DATA, CREDIT, EOF, RESET, PING, GONE = range(8)
"""`RESET` may have the reason. `CREDIT` returns `STEP` bytes of the window.
`GONE` says that the container has ended."""
_SENT_ALL = -1
WINDOW, STEP, CHUNK = 1 << 20, 1 << 18, 1 << 16
LAST_WORDS_SECONDS = 2
"""How long a peer that takes no more data may go on sending."""


class Channel:
    """One connection."""

    def __init__(self, link: Link, number: int) -> None:
        self._link, self._number = link, number
        self._frames: queue.SimpleQueue[tuple[int, bytes]] = queue.SimpleQueue()
        self._changed = threading.Condition()
        self._credit, self._unconfirmed, self._over = WINDOW, 0, False

    def send(self, kind: int, data: bytes = b"") -> None:
        self._link.send(kind, self._number, data)

    def take(self, kind: int, data: bytes = b"") -> None:
        """A frame from the other end. Never blocks. Raises `ValueError` if it exceeds the window."""
        with self._changed:
            if kind == CREDIT:
                self._credit += STEP
                self._changed.notify()
                return
            self._unconfirmed += len(data) or 1
            if self._unconfirmed > WINDOW + CHUNK and kind != RESET:
                raise ValueError("more data than the window allows")
        self._frames.put((kind, data))

    def refusal(self) -> str | None:
        """Wait for the answer to `Link.open`. None if the connection is made, "" if the link has ended."""
        kind, reason = self._frames.get()
        if kind == OPENED:
            return None
        self.forget()
        return reason.decode(errors="replace")

    def forget(self) -> None:
        self._link.channels.pop(self._number, None)

    def carry(self, sock: socket.socket) -> None:
        """Copy in both directions until both have ended, or one fails. Closes the socket."""
        sender = threading.Thread(target=self._send_all, args=(sock,), daemon=True)
        whole = False
        try:
            # Also if this process is killed.
            reset_at_close(sock, True)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sender.start()
            whole = self._deliver(sock)
        except (OSError, RuntimeError):
            # A server may answer and close without reading the whole request.
            if sender.is_alive():
                sender.join(LAST_WORDS_SECONDS)
            self.send(RESET)
        with self._changed:
            self._over = True
            self._changed.notify()
        with contextlib.suppress(OSError):
            sock.shutdown(socket.SHUT_RD)
        if sender.is_alive():
            sender.join()
        reset_at_close(sock, not whole)
        sock.close()
        self.forget()

    def _deliver(self, sock: socket.socket) -> bool:
        """Returns whether the socket got everything that the peer at the other end has sent."""
        ended: set[int] = set()
        delivered = 0
        while not {EOF, _SENT_ALL} <= ended and RESET not in ended:
            kind, data = self._frames.get()
            if kind == DATA:
                sock.sendall(data)
                steps, delivered = divmod(delivered + len(data), STEP)
                if steps:
                    with self._changed:
                        self._unconfirmed -= STEP
                    self.send(CREDIT)
                continue
            ended.add(kind)
            if kind == EOF:
                sock.shutdown(socket.SHUT_WR)
        return EOF in ended

    def _send_all(self, sock: socket.socket) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._credit or self._over)
            try:
                data = b"" if self._over else sock.recv(min(self._credit, CHUNK))
            except OSError:
                self.send(RESET)
                self.take(RESET)
                return
            if self._over:
                return
            if not data:
                self.send(EOF)
                self.take(_SENT_ALL)
                return
            with self._changed:
                self._credit -= len(data)
            self.send(DATA, data)


class Link:
    """``read`` and ``write`` are a stream's ``recv`` and ``sendall``. Any thread may use a link."""

    def __init__(self, read: Callable[[int], bytes], write: Callable[[bytes], object]) -> None:
        self.channels: dict[int, Channel] = {}
        self.ended = False
        self._read, self._write = read, write
        self._writing = threading.Lock()
        self._numbers = itertools.count(1)

    def send(self, kind: int, number: int = 0, data: bytes = b"") -> None:
        """If the stream is broken, `run` ends."""
        with self._writing, contextlib.suppress(OSError, EOFError):
            self._write(HEADER.pack(kind, number, len(data)) + data)

    def add(self, number: int) -> Channel:
        channel = self.channels[number] = Channel(self, number)
        if self.ended:
            channel.take(RESET)
        return channel

    def open(self) -> Channel:
        """Ask the other end for a connection."""
        channel = self.add(next(self._numbers))
        channel.send(OPEN)
        return channel

    def run(self, on_other: Callable[[int, int], object]) -> None:
        """Read until the stream ends or makes no sense, then reset all connections. ``on_other`` gets kind
        and number of the frames that belong to none. It must not send, or both ends may block."""
        try:
            with contextlib.suppress(OSError, EOFError, ValueError):
                while True:
                    kind, number, size = HEADER.unpack(self._exactly(HEADER.size))
                    if size > CHUNK:
                        break
                    data = self._exactly(size)
                    if channel := self.channels.get(number):
                        channel.take(kind, data)
                    else:
                        on_other(kind, number)
        finally:
            self.ended = True
            for channel in self.channels.copy().values():
                channel.take(RESET)

    def _exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (more := self._read(size - len(data))):
                raise EOFError
            data += more
        return data


def reset(sock: socket.socket) -> None:
    """Close so that the peer gets an error, and can't take half a transfer for a whole one."""
    reset_at_close(sock, True)
    sock.close()


def reset_at_close(sock: socket.socket, on: bool) -> None:
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", on, 0))
