"""A lasting connection in an event loop, on which sending never waits."""

from __future__ import annotations

import json
import socket
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.record_json import load_json_text
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.signed_stream import SignedListStream

if TYPE_CHECKING:
    from collections.abc import Iterator

MAX_UNSENT_BYTES = 32 << 20


class Link:
    """``heard`` is when the other end last proved to be there. ``errno`` is None while the link is open."""

    def __init__(self, loop: EventLoop, sock: socket.socket) -> None:
        self.heard, self.key = time.monotonic(), b""
        self.errno: int | None = None
        self._loop, self._socket, self._unsent = loop, sock, bytearray()
        sock.setblocking(False)
        if sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        loop.on_readable(sock, self._read)

    def receive(self, chunk: bytes) -> None:
        """Handle what has arrived. A `ValueError` or `TypeError` closes the link."""

    def send(self, data: bytes) -> None:
        if len(self._unsent) > MAX_UNSENT_BYTES:
            self.close()
        if self.errno is None:
            self._unsent += data
            self._loop.on_writable(self._socket, self._write)

    def close(self, errno: int = 0) -> None:
        if self.errno is None:
            self.errno = errno
            self._loop.close(self._socket)

    def begin_signing(self, host: str, challenge: bytes, nonce: bytes, *, publishes: bool) -> None:
        """Sign all further messages for this connection, its direction, and the host that publishes."""
        self._outgoing, self._incoming = (
            SignedListStream(self.key, direction, challenge, nonce + host.encode())
            for direction in (publishes, not publishes)
        )

    def send_signed(self, *message: object) -> None:
        self.send(self._outgoing.build_frame(json.dumps(message).encode()))

    def read_signed(self, chunk: bytes) -> Iterator[Any]:
        for body in self._incoming.read(chunk):
            self.heard = time.monotonic()
            yield load_json_text(body)

    def _read(self) -> None:
        try:
            if chunk := self._socket.recv(1 << 16):
                self.receive(chunk)
            else:
                self.close()
        except BlockingIOError:
            pass
        except (OSError, ValueError, TypeError) as e:
            self.close(getattr(e, "errno", 0))

    def _write(self) -> None:
        try:
            del self._unsent[: self._socket.send(self._unsent)]
            self._loop.on_writable(self._socket, self._write if self._unsent else None)
        except BlockingIOError:
            pass
        except OSError as e:
            self.close(e.errno or 0)
