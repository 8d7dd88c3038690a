"""Answers short requests at a TCP port. No client can make it wait, or use more than a little memory."""

from __future__ import annotations

import contextlib
import socket
import time
from functools import partial

from overweave.agent.linux.sockets import get_address_family

from .loop import MAX_BURST, EventLoop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

MAX_CLIENTS, MAX_REQUEST_BYTES, MAX_CONNECTION_SECONDS = 32, 8192, 5.0
"""Limits: clients at once, the size of a request, and the life of a connection."""
IP_FREEBIND = 15


def open_server_socket(
    address: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM
) -> socket.socket:
    """Bind a non-blocking TCP or UDP server socket, even if the host lacks the address so far. Raises
    `OSError`."""
    sock = socket.socket(get_address_family(address), kind)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
    # At boot, the address may come later.
    sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
    sock.bind((address, port))
    if kind == socket.SOCK_STREAM:
        sock.listen(512)
    sock.setblocking(False)
    return sock


class RequestServer:
    """A non-blocking TCP server that answers one short request per connection."""

    def __init__(
        self,
        loop: EventLoop,
        address: str,
        port: int,
        answer: Callable[[bytes], bytes | None],
        seconds: float = MAX_CONNECTION_SECONDS,
        take_over: Callable[[socket.socket, bytes], bool] | None = None,
    ) -> None:
        """Start listening, with connections limited to ``seconds``. Raises `OSError` if the port is taken.

        ``answer`` gets what a client has sent so far, and returns the reply, or None while the request is
        incomplete. ``take_over`` is asked before it, and returns whether it has kept a copy of the
        connection.
        """
        self._loop, self._answer, self._seconds = loop, answer, seconds
        self._clients: dict[socket.socket, bytes] = {}
        self._accepted: dict[socket.socket, tuple[str, float]] = {}
        self._expiring, self._take_over = False, take_over
        self.socket = open_server_socket(address, port)
        loop.on_readable(self.socket, self._accept_clients)

    def _accept_clients(self) -> None:
        for _ in range(MAX_BURST):
            try:
                client, (address, *_) = self.socket.accept()
            except OSError:
                return
            client.setblocking(False)
            if len(self._clients) >= MAX_CLIENTS:
                self._evict_connection()
            self._clients[client], self._accepted[client] = b"", (address, time.monotonic())
            self._loop.on_readable(client, partial(self._read_request, client))
            self._read_request(client)
            if not self._expiring:
                self._close_expired_clients()

    def _evict_connection(self) -> None:
        """Close the oldest connection of the address that has the most. If the newest were refused, idle
        clients could lock all others out."""
        addresses = [address for address, _ in self._accepted.values()]
        busiest_address = max(dict.fromkeys(addresses), key=addresses.count)
        self._close_client(list(self._accepted)[addresses.index(busiest_address)])

    def _close_expired_clients(self) -> None:
        """Close the connections that are too old, and set one timer for the next. With a timer for each
        connection, a flood would fill the memory."""
        self._expiring = False
        for client, (_, since) in list(self._accepted.items()):
            if (remaining_seconds := since + self._seconds - time.monotonic()) > 0:
                self._expiring = True
                self._loop.call_later(remaining_seconds, self._close_expired_clients)
                return
            self._close_client(client)

    def _read_request(self, client: socket.socket) -> None:
        try:
            chunk = client.recv(MAX_REQUEST_BYTES + 1)
        except BlockingIOError:
            return
        except OSError:
            chunk = b""
        request = self._clients[client] = self._clients[client] + chunk
        if (
            not chunk
            or len(request) > MAX_REQUEST_BYTES
            or (self._take_over and self._take_over(client, request))
        ):
            self._close_client(client)
        elif (answer := self._answer(request)) is not None:
            self._clients[client] = answer
            self._loop.on_readable(client, None)
            self._loop.on_writable(client, partial(self._write_answer, client))
            self._write_answer(client)

    def _write_answer(self, client: socket.socket) -> None:
        try:
            with contextlib.suppress(BlockingIOError):
                self._clients[client] = self._clients[client][client.send(self._clients[client]) :]
        except OSError:
            self._clients[client] = b""
        if not self._clients[client]:
            self._close_client(client)

    def _close_client(self, client: socket.socket) -> None:
        if self._clients.pop(client, None) is not None:
            del self._accepted[client]
            self._loop.close(client)
