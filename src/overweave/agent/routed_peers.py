"""How the agents of a routed network tell each other of their containers.

Each host is the only authority for its slice, so there is nothing to agree on: an agent subscribes to every
other one, and gets its whole list at each change. The kernel's keepalives notice a dead host, so an idle
agent does no work.

    publisher    CHALLENGE
    subscriber   NUMBER NONCE MAC
    publisher    SIZE MAC LIST, at each change

The MACs prove the fleet's key. Those of a list also cover the connection, the publisher's slice and the
list's place in the stream, so that none can be replayed.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import hmac
import os
import socket
import struct
from functools import partial
from typing import TYPE_CHECKING

from .loop import BURST, Loop
from .routed_config import Member
from .server import listen
from .sockets import family_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    ReadKeys = Callable[[], Sequence[bytes]]

NONCE, MAC = 16, 32
REQUEST = struct.Struct(f"!H{NONCE}s{MAC}s")
HEAD = struct.Struct(f"!I{MAC}s")
MOST_BYTES = 4 << 20
"""Of a list. That is room for 20,000 containers."""
MOST_STRANGERS = 512
"""Connections that have not proven the key yet. The oldest one makes room."""
CONNECT_SECONDS, FIRST_RETRY, LAST_RETRY = 4.0, 0.1, 5.0
KEEP_SECONDS = 60.0
"""A host that closes or refuses the connection is alive, and so are its containers. They stay so long."""
ALIVE = (0, errno.ECONNREFUSED, errno.ECONNRESET, errno.EPIPE)


def _mac(key: bytes, purpose: bytes, publisher: int, *parts: bytes) -> bytes:
    """The parts of one purpose have fixed sizes."""
    return hmac.digest(key, b"".join((purpose, struct.pack("!H", publisher), *parts)), "sha256")


def request(key: bytes, publisher: int, challenge: bytes, subscriber: int, nonce: bytes) -> bytes:
    proof = _mac(key, b"subscribe", publisher, challenge, nonce, struct.pack("!H", subscriber))
    return REQUEST.pack(subscriber, nonce, proof)


class Stream:
    """The lists that one publisher sends on one connection. Each end has one of these."""

    def __init__(self, key: bytes, publisher: int, challenge: bytes, nonce: bytes) -> None:
        self.key = key
        self._sign = partial(_mac, key, b"list", publisher, challenge, nonce)
        self._count = 0
        self._buffer = bytearray()

    def _next_mac(self, body: bytes) -> bytes:
        self._count += 1
        return self._sign(struct.pack("!Q", self._count), hashlib.sha256(body).digest())

    def frame(self, body: bytes) -> bytes:
        return HEAD.pack(len(body), self._next_mac(body)) + body

    def read(self, chunk: bytes) -> Iterator[bytes]:
        """The lists that are whole now. Raises `ValueError`."""
        self._buffer += chunk
        while len(self._buffer) >= HEAD.size:
            size, mac = HEAD.unpack_from(self._buffer)
            if size > MOST_BYTES:
                raise ValueError(f"its list has more than {MOST_BYTES >> 20} MiB")
            if len(self._buffer) < HEAD.size + size:
                return
            body = bytes(self._buffer[HEAD.size : HEAD.size + size])
            del self._buffer[: HEAD.size + size]
            if not hmac.compare_digest(mac, self._next_mac(body)):
                raise ValueError("it has another key, or another slice")
            yield body


class _Subscriber:
    """One that reads slowly gets only the latest list."""

    def __init__(self, loop: Loop, sock: socket.socket, stream: Stream) -> None:
        self._loop, self._socket, self.stream = loop, sock, stream
        self._unsent, self._next = b"", b""
        loop.on_readable(sock, self.close)

    def send(self, body: bytes) -> None:
        self._next = body
        if self._socket.fileno() >= 0:
            self._write()

    def _write(self) -> None:
        if self._next and not self._unsent:
            self._unsent, self._next = self.stream.frame(self._next), b""
        try:
            with contextlib.suppress(BlockingIOError):
                self._unsent = self._unsent[self._socket.send(self._unsent) :]
        except OSError:
            return self.close()
        return self._loop.on_writable(self._socket, self._write if self._unsent or self._next else None)

    def close(self) -> None:
        self._loop.close(self._socket)


class Publisher:
    def __init__(
        self, loop: Loop, read_keys: ReadKeys, own: Member, port: int, greeted: Callable[[int], bool]
    ) -> None:
        """``greeted`` gets the number of each subscriber, and says whether it is a member. Raises `OSError`
        if the port is taken."""
        self._loop, self._read_keys, self._number, self._greeted = loop, read_keys, own.number, greeted
        self._strangers: dict[socket.socket, bytes] = {}
        self._subscribers: dict[int, _Subscriber] = {}
        self._body = b""
        self.socket = listen(own.address, port)
        loop.on_readable(self.socket, self._accept)

    def publish(self, body: bytes) -> None:
        self._body = body
        for subscriber in self._subscribers.values():
            subscriber.send(body)

    def close_retired(self, keys: Sequence[bytes]) -> None:
        """End the subscriptions that began with another key than these. Members subscribe again."""
        for number in [number for number, one in self._subscribers.items() if one.stream.key not in keys]:
            self._subscribers.pop(number).close()

    def _accept(self) -> None:
        for _ in range(BURST):
            try:
                sock = self.socket.accept()[0]
            except OSError:
                return
            if len(self._strangers) >= MOST_STRANGERS:
                oldest = next(iter(self._strangers))
                del self._strangers[oldest]
                self._loop.close(oldest)
            sock.setblocking(False)
            self._strangers[sock] = challenge = os.urandom(NONCE)
            self._loop.on_readable(sock, partial(self._admit, sock))
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sock.send(challenge)

    def _admit(self, sock: socket.socket) -> None:
        """A request is one small segment."""
        challenge = self._strangers.pop(sock)
        try:
            asked = sock.recv(REQUEST.size + 1)
            number, nonce, _ = REQUEST.unpack(asked)
        except (OSError, struct.error):
            return self._loop.close(sock)
        expected = {key: request(key, self._number, challenge, number, nonce) for key in self._read_keys()}
        key = next((key for key, right in expected.items() if hmac.compare_digest(asked, right)), None)
        if not (key and self._greeted(number)):
            return self._loop.close(sock)
        if number in self._subscribers:
            self._subscribers[number].close()
        self._subscribers[number] = _Subscriber(self._loop, sock, Stream(key, self._number, challenge, nonce))
        return self._subscribers[number].send(self._body) if self._body else None


class Subscription:
    """Stays connected to one peer. ``tell`` gets each of its lists, and None when its names are to go. It
    raises `ValueError` for a wrong list. ``problem`` is "" while the peer is heard."""

    def __init__(
        self,
        loop: Loop,
        read_keys: ReadKeys,
        own: int,
        peer: Member,
        port: int,
        idle: int,
        tell: Callable[[bytes | None], None],
    ) -> None:
        """``idle``: seconds between keepalives."""
        self._loop, self._read_keys, self._own, self._peer, self._port = loop, read_keys, own, peer, port
        self._idle, self._tell = idle, tell
        self._socket: socket.socket | None = None
        self._stream: Stream | None = None
        self._retry, self._lists = FIRST_RETRY, 0
        self.problem = "it has not answered yet"

    def connect(self) -> None:
        """Also call it at a sign of life: an attempt that still waits for an answer may wait for long."""
        if self._stream:
            return
        if self._socket:
            self._loop.close(self._socket)
        self._socket = sock = socket.socket(family_of(self._peer.address))
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in (
            (socket.TCP_KEEPIDLE, self._idle),
            (socket.TCP_KEEPINTVL, 1),
            (socket.TCP_KEEPCNT, 4),
        ):
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
        self._loop.on_readable(sock, partial(self._read, sock))
        self._loop.after(CONNECT_SECONDS, partial(self._give_up, sock))
        if (error := sock.connect_ex((self._peer.address, self._port))) not in (0, errno.EINPROGRESS):
            self._lose(error, os.strerror(error))

    def close_retired(self, keys: Sequence[bytes]) -> None:
        """Subscribe again if the connection began with another key than these."""
        if self._stream and self._stream.key not in keys:
            self._lose(0, "the key has changed")

    def _give_up(self, sock: socket.socket) -> None:
        if sock is self._socket and not self._stream:
            self._lose(errno.ETIMEDOUT, "no answer")

    def _read(self, sock: socket.socket) -> None:
        try:
            if not (chunk := sock.recv(1 << 18)):
                return self._lose(0, "it has closed the connection")
            if not self._stream:
                key, nonce, number = self._read_keys()[0], os.urandom(NONCE), self._peer.number
                self._stream = Stream(key, number, chunk, nonce)
                return sock.sendall(request(key, number, chunk, self._own, nonce))
            for body in self._stream.read(chunk):
                self.problem, self._retry, self._lists = "", FIRST_RETRY, self._lists + 1
                self._tell(body)
        except BlockingIOError:
            pass
        except OSError as e:
            self._lose(e.errno or 0, e.strerror or "")
        except ValueError as e:
            self._lose(0, str(e))
        return None

    def _lose(self, error: int, why: str) -> None:
        if self._socket:
            self._loop.close(self._socket)
        was_heard, self._socket, self._stream, self.problem = not self.problem, None, None, why.lower()
        if error not in ALIVE:
            self._tell(None)
        elif was_heard:
            self._loop.after(KEEP_SECONDS, partial(self._expire, self._lists))
        self._loop.after(self._retry, lambda: None if self._socket else self.connect())
        self._retry = min(2 * self._retry, LAST_RETRY)

    def expire_saved_list(self, seconds: float) -> None:
        """Drop the list that the previous agent has saved, unless the peer is heard within ``seconds``."""
        self._loop.after(seconds, partial(self._expire, self._lists))

    def _expire(self, lists: int) -> None:
        if lists == self._lists:
            self._tell(None)
