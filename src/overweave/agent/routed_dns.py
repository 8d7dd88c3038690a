"""Answers the DNS questions that nftables diverts to this host's agent."""

from __future__ import annotations

import contextlib
import itertools
import socket
import struct
import threading
from functools import partial
from typing import TYPE_CHECKING

from .loop import BURST, Loop
from .routed_config import MARK
from .routed_names import TCP_BYTES, answer, parse_question
from .sockets import family_of, received

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from io import BufferedReader

    LookUp = Callable[[bytes], Sequence[tuple[int, bytes]]]

SO_ORIGINAL_DST = 80
MOST_CLIENTS, CLIENT_SECONDS = 32, 5


class Resolver:
    def __init__(self, loop: Loop, look_up: LookUp) -> None:
        self._loop, self._look_up = loop, look_up
        self._free = threading.BoundedSemaphore(MOST_CLIENTS)

    def serve(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._loop.on_readable(
            sock, partial(self._datagrams if sock.type == socket.SOCK_DGRAM else self._accept, sock)
        )

    def _datagrams(self, sock: socket.socket) -> None:
        for message, client in itertools.islice(received(sock, 4096), BURST):
            if question := parse_question(message):
                with contextlib.suppress(OSError):
                    sock.sendto(answer(question, self._look_up(question.name), question.room), client)

    def _accept(self, sock: socket.socket) -> None:
        with contextlib.suppress(OSError):
            client = sock.accept()[0]
            if self._free.acquire(blocking=False):
                threading.Thread(target=self._talk, args=(client,), daemon=True).start()
            else:
                client.close()

    def _talk(self, client: socket.socket) -> None:
        """A connection is diverted before its question is known, so others go on to their own server."""
        try:
            with contextlib.suppress(OSError), client, client.makefile("rb") as stream:
                client.settimeout(CLIENT_SECONDS)
                while message := _read(stream):
                    question = parse_question(message)
                    if question and (records := self._look_up(question.name)):
                        _write(client, answer(question, records, TCP_BYTES))
                    else:
                        _write(client, _forward(client, message))
        finally:
            self._free.release()


def _read(stream: BufferedReader) -> bytes:
    return stream.read(int.from_bytes(stream.read(2), "big"))


def _write(sock: socket.socket, message: bytes) -> None:
    sock.sendall(struct.pack("!H", len(message)) + message)


def _forward(client: socket.socket, message: bytes) -> bytes:
    """Raises `OSError`."""
    ipv6 = client.family == socket.AF_INET6
    raw = client.getsockopt(
        socket.IPPROTO_IPV6 if ipv6 else socket.IPPROTO_IP, SO_ORIGINAL_DST, 28 if ipv6 else 16
    )
    if raw[2:4] != struct.pack("!H", 53):
        raise OSError("the connection was not diverted")
    address = socket.inet_ntop(client.family, raw[8:24] if ipv6 else raw[4:8])
    with socket.socket(family_of(address)) as server, server.makefile("rb") as stream:
        # Or it would be diverted, too.
        server.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
        server.settimeout(CLIENT_SECONDS)
        server.connect((address, 53))
        _write(server, message)
        return _read(stream)
