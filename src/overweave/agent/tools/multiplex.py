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

FRAME_HEADER = struct.Struct("!BII")
"""A frame's kind, the number of its connection, and the length of the data that follows."""
OPEN, OPENED, DATA, CREDIT, EOF, RESET, PING, GONE = range(8)
"""`RESET` may have the reason. `CREDIT` returns `CREDIT_BYTES` bytes of the window.
`GONE` says that the container has ended."""
_SENT_ALL = -1
WINDOW_BYTES, CREDIT_BYTES, CHUNK_BYTES = 1 << 20, 1 << 18, 1 << 16
DRAIN_SECONDS = 2
"""How long a peer that takes no more data may go on sending."""


class Channel:
    """One TCP connection on a multiplexed stream, with its flow control."""

    def __init__(self, link: MultiplexLink, number: int) -> None:
        self._link, self._number = link, number
        self._frames: queue.SimpleQueue[tuple[int, bytes]] = queue.SimpleQueue()
        self._changed = threading.Condition()
        self._credit, self._unconfirmed, self._over = WINDOW_BYTES, 0, False

    def send(self, kind: int, data: bytes = b"") -> None:
        """Send a frame of this ``kind``, such as `DATA` or `EOF`, for this connection."""
        self._link.send(kind, self._number, data)

    def receive_frame(self, kind: int, data: bytes = b"") -> None:
        """Accept a frame from the other end without blocking. Raises `ValueError` if the frame exceeds the
        window."""
        with self._changed:
            if kind == CREDIT:
                self._credit += CREDIT_BYTES
                self._changed.notify()
                return
            self._unconfirmed += len(data) or 1
            if self._unconfirmed > WINDOW_BYTES + CHUNK_BYTES and kind != RESET:
                raise ValueError("more data than the window allows")
        self._frames.put((kind, data))

    def wait_for_open_error(self) -> str | None:
        """Wait for the answer to `MultiplexLink.open`, and return None if the connection is made. Otherwise
        return the reason, which is empty if the link has ended."""
        kind, reason = self._frames.get()
        if kind == OPENED:
            return None
        self.forget()
        return reason.decode(errors="replace")

    def forget(self) -> None:
        """Remove this channel from its link."""
        self._link.channels.pop(self._number, None)

    def relay_socket(self, sock: socket.socket) -> None:
        """Copy data between the socket and this channel until both directions have ended, or one fails. Then
        close the socket."""
        sender = threading.Thread(target=self._copy_from_socket, args=(sock,), daemon=True)
        is_complete = False
        try:
            # Also if this process is killed.
            set_reset_on_close(sock, True)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sender.start()
            is_complete = self._copy_to_socket(sock)
        except (OSError, RuntimeError):
            # A server may answer and close without reading the whole request.
            if sender.is_alive():
                sender.join(DRAIN_SECONDS)
            self.send(RESET)
        with self._changed:
            self._over = True
            self._changed.notify()
        with contextlib.suppress(OSError):
            sock.shutdown(socket.SHUT_RD)
        if sender.is_alive():
            sender.join()
        set_reset_on_close(sock, not is_complete)
        sock.close()
        self.forget()

    def _copy_to_socket(self, sock: socket.socket) -> bool:
        """Write incoming frames to the socket, and return whether it got everything that the remote peer
        sent."""
        ended: set[int] = set()
        delivered = 0
        while not {EOF, _SENT_ALL} <= ended and RESET not in ended:
            kind, data = self._frames.get()
            if kind == DATA:
                sock.sendall(data)
                steps, delivered = divmod(delivered + len(data), CREDIT_BYTES)
                if steps:
                    with self._changed:
                        self._unconfirmed -= CREDIT_BYTES
                    self.send(CREDIT)
                continue
            ended.add(kind)
            if kind == EOF:
                sock.shutdown(socket.SHUT_WR)
        return EOF in ended

    def _copy_from_socket(self, sock: socket.socket) -> None:
        """Send the socket's data to the other end as flow control allows, then signal EOF or a reset."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._credit or self._over)
            try:
                data = b"" if self._over else sock.recv(min(self._credit, CHUNK_BYTES))
            except OSError:
                self.send(RESET)
                self.receive_frame(RESET)
                return
            if self._over:
                return
            if not data:
                self.send(EOF)
                self.receive_frame(_SENT_ALL)
                return
            with self._changed:
                self._credit -= len(data)
            self.send(DATA, data)


class MultiplexLink:
    """One end of a stream that multiplexes many connections. Any thread may use it.

    - ``read``: the stream's ``recv`` function.
    - ``write``: the stream's ``sendall`` function.
    - ``channels``: the multiplexed connections, by channel number.
    """

    def __init__(self, read: Callable[[int], bytes], write: Callable[[bytes], object]) -> None:
        self.channels: dict[int, Channel] = {}
        self.ended = False
        self._read, self._write = read, write
        self._writing = threading.Lock()
        self._numbers = itertools.count(1)

    def send(self, kind: int, number: int = 0, data: bytes = b"") -> None:
        """Write one frame. Errors are ignored here, because a broken stream ends `run`."""
        with self._writing, contextlib.suppress(OSError, EOFError):
            self._write(FRAME_HEADER.pack(kind, number, len(data)) + data)

    def add(self, number: int) -> Channel:
        """Register and return a new channel with this number."""
        channel = self.channels[number] = Channel(self, number)
        if self.ended:
            channel.receive_frame(RESET)
        return channel

    def open(self) -> Channel:
        """Ask the other end for a connection."""
        channel = self.add(next(self._numbers))
        channel.send(OPEN)
        return channel

    def run(self, on_other: Callable[[int, int], object]) -> None:
        """Dispatch incoming frames until the stream ends or is malformed, then reset all connections.

        ``on_other`` gets the kind and number of each frame that belongs to no channel. It must not send, or
        both ends may block.
        """
        try:
            with contextlib.suppress(OSError, EOFError, ValueError):
                while True:
                    kind, number, size = FRAME_HEADER.unpack(self._read_exactly(FRAME_HEADER.size))
                    if size > CHUNK_BYTES:
                        break
                    data = self._read_exactly(size)
                    if channel := self.channels.get(number):
                        channel.receive_frame(kind, data)
                    else:
                        on_other(kind, number)
        finally:
            self.ended = True
            for channel in self.channels.copy().values():
                channel.receive_frame(RESET)

    def _read_exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (chunk := self._read(size - len(data))):
                raise EOFError
            data += chunk
        return data


def close_with_reset(sock: socket.socket) -> None:
    """Close a socket with a TCP reset, so that the peer can't mistake half a transfer for a complete one."""
    set_reset_on_close(sock, True)
    sock.close()


def set_reset_on_close(sock: socket.socket, enabled: bool) -> None:
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))
