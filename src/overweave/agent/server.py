"""Answers short requests at a TCP port. No client can make it wait, or use more than a little memory."""

from __future__ import annotations

import contextlib
import socket
import time
from functools import partial

from .loop import BURST, Loop
from .sockets import family_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

MOST_CLIENTS, MOST_BYTES, MOST_SECONDS = 32, 8192, 5.0
"""Limits: clients at once, the size of a request, and the life of a connection."""
IP_FREEBIND = 15


def listen(address: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    """Raises `OSError`."""
    sock = socket.socket(family_of(address), kind)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
    # At boot, the address may come later.
    sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
    sock.bind((address, port))
    if kind == socket.SOCK_STREAM:
        sock.listen(512)
    sock.setblocking(False)
    return sock


class Server:
    def __init__(
        self,
        loop: Loop,
        address: str,
        port: int,
        answer: Callable[[bytes], bytes | None],
        seconds: float = MOST_SECONDS,
    ) -> None:
        """``answer`` gets what a client has sent so far, and returns None while that is incomplete. Raises
        `OSError` if the port is taken."""
        self._loop, self._answer, self._seconds = loop, answer, seconds
        self._clients: dict[socket.socket, bytes] = {}
        self._accepted: dict[socket.socket, tuple[str, float]] = {}
        self._expiring = False
        self.socket = listen(address, port)
        loop.on_readable(self.socket, self._accept)

    def _accept(self) -> None:
        for _ in range(BURST):
            try:
                client, (address, *_) = self.socket.accept()
            except OSError:
                return
            client.setblocking(False)
            if len(self._clients) >= MOST_CLIENTS:
                self._make_room()
            self._clients[client], self._accepted[client] = b"", (address, time.monotonic())
            self._loop.on_readable(client, partial(self._read, client))
            self._read(client)
            if not self._expiring:
                self._expire()

    def _make_room(self) -> None:
        """Close the oldest connection of the address that has the most. If the newest were refused, idle
        clients could lock all others out."""
        addresses = [address for address, _ in self._accepted.values()]
        greedy = max(dict.fromkeys(addresses), key=addresses.count)
        self._close(list(self._accepted)[addresses.index(greedy)])

    def _expire(self) -> None:
        """With a timer for each connection, a flood would fill the memory."""
        self._expiring = False
        for client, (_, since) in list(self._accepted.items()):
            if (left := since + self._seconds - time.monotonic()) > 0:
                self._expiring = True
                self._loop.after(left, self._expire)
                return
            self._close(client)

    def _read(self, client: socket.socket) -> None:
        try:
            chunk = client.recv(MOST_BYTES + 1)
        except BlockingIOError:
            return
        except OSError:
            chunk = b""
        request = self._clients[client] = self._clients[client] + chunk
        if not chunk or len(request) > MOST_BYTES:
            self._close(client)
        elif (answer := self._answer(request)) is not None:
            self._clients[client] = answer
            self._loop.on_readable(client, None)
            self._loop.on_writable(client, partial(self._write, client))
            self._write(client)

    def _write(self, client: socket.socket) -> None:
        try:
            with contextlib.suppress(BlockingIOError):
                self._clients[client] = self._clients[client][client.send(self._clients[client]) :]
        except OSError:
            self._clients[client] = b""
        if not self._clients[client]:
            self._close(client)

    def _close(self, client: socket.socket) -> None:
        if self._clients.pop(client, None) is not None:
            del self._accepted[client]
            self._loop.close(client)
