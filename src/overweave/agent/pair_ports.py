"""Probes of ports, and listeners that answer them. A probe is ``TOKEN SENDER RECEIVER``."""

from __future__ import annotations

import contextlib
import socket

from .commands import run
from .loop import Loop
from .packets import UDP_HEADER
from .protocol import report
from .sockets import error_name, family_of, payloads, received, udp_sniffer

KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
ECHO, BULK, CONNECT, GOSSIP = "echo", "bulk", "connect", "gossip"
BULK_BYTES = 10_000
"""More than a jumbo frame."""
MEMBERLIST_PING = b"\0\x82\xa5SeqNo\x01\xa4Node\xa0"
"""It names no node, so an engine or a Consul answers it and logs nothing."""
UDP_RETRIES, UDP_SECONDS, TCP_SECONDS = (0.2, 0.5), 1.1, 1.6
READ_BYTES = 2048
ANY = ("0.0.0.0", "::")  # noqa: S104


def sender_of(data: bytes, token: str, receiver: int) -> int | None:
    """None unless it is a probe of this run for this host. Hosts behind routers may share an address."""
    words = data.split(b" ")
    is_ours = words[::2] == [token.encode(), b"%d" % receiver] and len(words) == 3 and words[1].isdigit()
    return int(words[1]) if is_ours else None


def owner(sockets: str, protocol: str, port: int, address: str) -> tuple[str, str]:
    """The name and the pid of the process that has a port, from ``ss -lntup``; "-" and "0" if unknown."""
    covering = {address, "*", "::", "", *(["0.0.0.0"] if ":" not in address else [])}  # noqa: S104
    for line in sockets.splitlines():
        words = line.split()
        host, _, number = words[4].rpartition(":") if len(words) > 4 else ("", "", "")
        host = host.partition("%")[0].strip("[]").replace("::ffff:", "")
        if number == str(port) and words[0] == protocol and (host in covering or address in ANY):
            name, _, rest = line.partition('users:(("')[2].partition('",pid=')
            name = "".join(c if c.isascii() and (c.isalnum() or c in "._-") else "?" for c in name)
            return name or "-", rest.partition(",")[0] or "0"
    return "-", "0"


class Listeners:
    """``received`` has protocol, port and sender of the probes that have arrived."""

    def __init__(self, loop: Loop, token: str, number: int) -> None:
        self.received: set[tuple[str, int, int]] = set()
        self._loop, self._token, self._number = loop, token, number
        self._sockets = ""

    def open(self, protocol: str, port: int, address: str, *, sniff: bool) -> None:
        """With ``sniff``, probes of a UDP port count even if another process has it."""
        try:
            sock = socket.socket(family_of(address), KINDS[protocol] | socket.SOCK_NONBLOCK)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
            sock.bind((address, port))
            if protocol == "tcp":
                sock.listen(socket.SOMAXCONN)
            serve = self._accept if protocol == "tcp" else self._answer_datagrams
        except OSError as error:
            with contextlib.suppress(OSError):
                self._sockets = self._sockets or run("ss", "-lntup")
            process = owner(self._sockets, protocol, port, address)
            report(self._token, "taken", protocol, port, address, error_name(error), *process)
            if not sniff:
                return
            try:
                sock, serve = udp_sniffer(family_of(address), self._token), self._sniff
            except OSError:
                return
        self._loop.on_readable(sock, lambda: serve(sock, port))
        report(self._token, "listening", protocol, port, address)

    def _count(self, protocol: str, port: int, data: bytes) -> bool:
        sender = sender_of(data, self._token, self._number)
        if sender is not None:
            self.received.add((protocol, port, sender))
        return sender is not None

    def _answer_datagrams(self, sock: socket.socket, port: int) -> None:
        for data, source in received(sock, READ_BYTES):
            if self._count("udp", port, data):
                with contextlib.suppress(OSError):
                    sock.sendto(data, source)

    def _sniff(self, sock: socket.socket, port: int) -> None:
        for datagram in payloads(sock):
            if int.from_bytes(datagram[2:4], "big") == port:
                self._count("udp", port, datagram[UDP_HEADER:])

    def _accept(self, listener: socket.socket, port: int) -> None:
        bulk = -1

        def answer() -> None:
            nonlocal bulk
            with contextlib.suppress(OSError):
                if data := connection.recv(BULK_BYTES):
                    if bulk >= 0:
                        bulk += len(data)
                        if bulk == BULK_BYTES:
                            connection.send(bytes(BULK_BYTES))
                    elif self._count("tcp", port, data):
                        bulk = 0
                        connection.send(data)
                    return
            self._loop.close(connection)

        with contextlib.suppress(OSError):
            connection, _ = listener.accept()
            connection.setblocking(False)
            self._loop.on_readable(connection, answer)


class Probe:
    """``mode`` says what counts as an answer: `ECHO` the message itself, `BULK` that and then `BULK_BYTES`
    in each direction, `CONNECT` an accepted connection, `GOSSIP` any reply to a ping of memberlist.
    ``result`` is "" until it is known."""

    def __init__(self, loop: Loop, protocol: str, target: tuple[str, int], mode: str, message: bytes) -> None:
        self.result = ""
        self._loop, self._protocol, self._target, self._mode = loop, protocol, target, mode
        self._message = MEMBERLIST_PING if mode == GOSSIP else message
        self._sock: socket.socket | None = None
        self._on_timeout = "silent"
        self._missing = BULK_BYTES

    def start(self, source: str) -> None:
        is_udp = self._protocol == "udp"
        self._loop.after(UDP_SECONDS if is_udp else TCP_SECONDS, lambda: self._finish(self._on_timeout))
        try:
            self._sock = sock = socket.socket(family_of(source), KINDS[self._protocol] | socket.SOCK_NONBLOCK)
            # The engines' gossip comes from the address that they advertise; their connections are routed.
            if is_udp:
                with contextlib.suppress(OSError):
                    sock.bind((source, 0))
            with contextlib.suppress(BlockingIOError):
                sock.connect(self._target)
        except OSError as error:
            return self._finish(error_name(error))
        if not is_udp:
            return self._loop.on_writable(sock, lambda: self._connected(sock))
        for delay in UDP_RETRIES:
            self._loop.after(delay, lambda: self._send(sock))
        return self._send(sock)

    def _connected(self, sock: socket.socket) -> None:
        self._loop.on_writable(sock, None)
        if error := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._finish(error_name(OSError(error, "")))
        elif self._mode == CONNECT:
            self._finish("ok")
        else:
            self._on_timeout = "mute"
            self._send(sock)

    def _send(self, sock: socket.socket) -> None:
        if self.result:
            return
        self._loop.on_readable(sock, lambda: self._receive(sock))
        try:
            sock.send(self._message)
        except OSError as error:
            self._on_timeout = error_name(error)

    def _receive(self, sock: socket.socket) -> None:
        try:
            if sock.recv(READ_BYTES) == self._message or self._mode == GOSSIP:
                return self._send_bulk(sock) if self._mode == BULK else self._finish("ok")
        except BlockingIOError:
            return None
        except OSError as error:
            self._on_timeout = error_name(error)
        # The next datagram may still get its answer. A connection has only one try.
        return self._finish(self._on_timeout) if self._protocol == "tcp" else None

    def _send_bulk(self, sock: socket.socket) -> None:
        def count() -> None:
            data = b""
            with contextlib.suppress(OSError):
                data = sock.recv(BULK_BYTES)
            self._missing -= len(data)
            # A connection that ends says nothing about sizes.
            if not data or self._missing <= 0:
                self._finish("ok")

        self._on_timeout = "stalls"
        self._loop.on_readable(sock, count)
        sock.send(bytes(BULK_BYTES))

    def _finish(self, result: str) -> None:
        if not self.result:
            self.result = result
            if self._sock:
                self._loop.close(self._sock)
