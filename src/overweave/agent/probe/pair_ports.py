"""Probes of ports, and listeners that answer them. A probe is ``TOKEN SENDER RECEIVER``."""

from __future__ import annotations

import contextlib
import socket
import struct

from overweave.agent.linux.commands import run_command
from overweave.agent.linux.packets import UDP_HEADER
from overweave.agent.linux.sockets import (
    format_errno_name,
    get_address_family,
    open_udp_sniffer,
    read_pending_packets,
    read_pending_payloads,
)
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

SOCKET_TYPES = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
ECHO, BULK, CONNECT, GOSSIP, QUIET = "echo", "bulk", "connect", "gossip", "quiet"
BULK_BYTES = 10_000
"""More than a jumbo frame."""
MEMBERLIST_PING = b"\0\x82\xa5SeqNo\x01\xa4Node\xa0"
"""It names no node, so an engine or a Consul answers it and logs nothing."""
UDP_RETRY_DELAYS, UDP_SECONDS, TCP_SECONDS = (0.2, 0.5), 1.1, 1.6
READ_BYTES = 2048
WILDCARD_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104


def parse_probe_sender(data: bytes, token: str, receiver: int) -> int | None:
    """Return the sending host's number from a port probe, or None unless the probe has this run's ``token``
    and is addressed to the host numbered ``receiver``.

    The receiver is checked because hosts behind routers may share an address.
    """
    words = data.split(b" ")
    is_ours = words[::2] == [token.encode(), b"%d" % receiver] and len(words) == 3 and words[1].isdigit()
    return int(words[1]) if is_ours else None


def find_port_owner(ss_output: str, protocol: str, port: int, address: str) -> tuple[str, str]:
    """Return the name and pid of the process that holds a port, from ``ss -lntup``; "-" and "0" if
    unknown."""
    covering = {address, "*", "::", "", *(["0.0.0.0"] if ":" not in address else [])}  # noqa: S104
    for line in ss_output.splitlines():
        words = line.split()
        host, _, number = words[4].rpartition(":") if len(words) > 4 else ("", "", "")
        host = host.partition("%")[0].strip("[]").replace("::ffff:", "")
        if (
            number == str(port)
            and words[0] == protocol
            and (host in covering or address in WILDCARD_ADDRESSES)
        ):
            name, _, rest = line.partition('users:(("')[2].partition('",pid=')
            name = "".join(c if c.isascii() and (c.isalnum() or c in "._-") else "?" for c in name)
            return name or "-", rest.partition(",")[0] or "0"
    return "-", "0"


class ProbeListeners:
    """The sockets that answer other hosts' port probes.

    ``received`` has protocol, port and sender of the probes that have arrived.
    """

    def __init__(self, loop: EventLoop, token: str, number: int) -> None:
        self.received: set[tuple[str, int, int]] = set()
        self._loop, self._token, self._number = loop, token, number
        self._sockets = ""

    def open(self, protocol: str, port: int, address: str, *, sniff: bool) -> None:
        """Listen at a port and report that, or report which process holds the port.

        With ``sniff``, probes of a UDP port count even if another process has it.
        """
        try:
            sock = socket.socket(get_address_family(address), SOCKET_TYPES[protocol] | socket.SOCK_NONBLOCK)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
            sock.bind((address, port))
            if protocol == "tcp":
                sock.listen(socket.SOMAXCONN)
            serve = self._accept_connection if protocol == "tcp" else self._answer_datagrams
        except OSError as error:
            with contextlib.suppress(OSError):
                self._sockets = self._sockets or run_command("ss", "-lntup")
            process = find_port_owner(self._sockets, protocol, port, address)
            report(self._token, "taken", protocol, port, address, format_errno_name(error), *process)
            if not sniff:
                return
            try:
                sock, serve = (
                    open_udp_sniffer(get_address_family(address), self._token),
                    self._record_sniffed_probes,
                )
            except OSError:
                return
        self._loop.on_readable(sock, lambda: serve(sock, port))
        report(self._token, "listening", protocol, port, address)

    def _record_probe(self, protocol: str, port: int, data: bytes) -> bool:
        """Record the data's sender if it is a probe for this host, and return whether it is."""
        sender = parse_probe_sender(data, self._token, self._number)
        if sender is not None:
            self.received.add((protocol, port, sender))
        return sender is not None

    def _answer_datagrams(self, sock: socket.socket, port: int) -> None:
        """Record each waiting UDP probe, and echo it to its sender."""
        for data, source in read_pending_packets(sock, READ_BYTES):
            if self._record_probe("udp", port, data):
                with contextlib.suppress(OSError):
                    sock.sendto(data, source)

    def _record_sniffed_probes(self, sock: socket.socket, port: int) -> None:
        """Record the UDP probes that a raw socket captured for a port that another process holds."""
        for datagram in read_pending_payloads(sock):
            if int.from_bytes(datagram[2:4], "big") == port:
                self._record_probe("udp", port, datagram[UDP_HEADER:])

    def _accept_connection(self, listener: socket.socket, port: int) -> None:
        """Accept a TCP connection, and answer the probe that arrives on it."""
        bulk_received = -1

        def answer_probe() -> None:
            """Echo the client's probe, then answer its bulk data with as many bytes. Close when the client
            does."""
            nonlocal bulk_received
            with contextlib.suppress(OSError):
                if data := connection.recv(BULK_BYTES):
                    if bulk_received >= 0:
                        bulk_received += len(data)
                        if bulk_received == BULK_BYTES:
                            connection.send(bytes(BULK_BYTES))
                    elif self._record_probe("tcp", port, data):
                        bulk_received = 0
                        connection.send(data)
                    return
            self._loop.close(connection)

        with contextlib.suppress(OSError):
            connection, _ = listener.accept()
            connection.setblocking(False)
            self._loop.on_readable(connection, answer_probe)


class PeerPortProbe:
    """A probe of one TCP or UDP port of another host.

    - ``mode``: what counts as an answer. With `ECHO`, ``message`` must come back. With `BULK`, it must come
      back, and then `BULK_BYTES` must pass in each direction. With `CONNECT`, the connection must be
      accepted. With `GOSSIP`, any reply to a ping of the memberlist gossip protocol counts. With `QUIET`,
      nothing does: only the peer can tell whether the probe has arrived.
    - ``result``: the outcome of the probe; "" until it is known.
    """

    def __init__(
        self, loop: EventLoop, protocol: str, target: tuple[str, int], mode: str, message: bytes
    ) -> None:
        self.result = ""
        self._loop, self._protocol, self._target, self._mode = loop, protocol, target, mode
        self._message = MEMBERLIST_PING if mode == GOSSIP else message
        self._sock: socket.socket | None = None
        self._on_timeout = "silent"
        self._missing = BULK_BYTES

    def start(self, source: str) -> None:
        """Start the probe and its timeout. ``source`` is this host's address, from which UDP is sent."""
        is_udp = self._protocol == "udp"
        self._loop.call_later(UDP_SECONDS if is_udp else TCP_SECONDS, lambda: self._finish(self._on_timeout))
        try:
            self._sock = sock = socket.socket(
                get_address_family(source), SOCKET_TYPES[self._protocol] | socket.SOCK_NONBLOCK
            )
            # The engines' gossip comes from the address that they advertise; their connections are routed.
            if is_udp:
                with contextlib.suppress(OSError):
                    sock.bind((source, 0))
            with contextlib.suppress(BlockingIOError):
                sock.connect(self._target)
        except OSError as error:
            return self._finish(format_errno_name(error))
        if self._mode == QUIET:
            return self._send_quietly(sock)
        if not is_udp:
            return self._loop.on_writable(sock, lambda: self._on_connect_result(sock))
        for delay in UDP_RETRY_DELAYS:
            self._loop.call_later(delay, lambda: self._send_message(sock))
        return self._send_message(sock)

    def _send_quietly(self, sock: socket.socket) -> None:
        """Send the probe with a wrong checksum. The peer's sniffer sees it, and its kernel then discards it,
        so the process that holds the port has nothing to log."""
        (source, source_port), (target, port) = sock.getsockname()[:2], self._target
        header = struct.pack("!4H", source_port, port, UDP_HEADER + len(self._message), 1)
        protocol = socket.IPPROTO_UDP
        with contextlib.suppress(OSError), socket.socket(sock.family, socket.SOCK_RAW, protocol) as raw:
            raw.bind((source, 0))
            raw.sendto(header + self._message, socket.MSG_DONTWAIT, (target, 0))
        self._finish("silent")

    def _on_connect_result(self, sock: socket.socket) -> None:
        """Handle the end of the TCP connect: finish on an error or if connecting suffices, or else send the
        probe."""
        self._loop.on_writable(sock, None)
        if error := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._finish(format_errno_name(OSError(error, "")))
        elif self._mode == CONNECT:
            self._finish("ok")
        else:
            self._on_timeout = "mute"
            self._send_message(sock)

    def _send_message(self, sock: socket.socket) -> None:
        """Send the probe's payload and watch for the answer, unless the result is already known."""
        if self.result:
            return
        self._loop.on_readable(sock, lambda: self._receive_answer(sock))
        try:
            sock.send(self._message)
        except OSError as error:
            self._on_timeout = format_errno_name(error)

    def _receive_answer(self, sock: socket.socket) -> None:
        """Read the peer's reply. If it is the expected one, pass the probe, or go on to the bulk transfer."""
        try:
            if sock.recv(READ_BYTES) == self._message or self._mode == GOSSIP:
                return self._send_bulk(sock) if self._mode == BULK else self._finish("ok")
        except BlockingIOError:
            return None
        except OSError as error:
            self._on_timeout = format_errno_name(error)
        # The next datagram may still get its answer. A connection has only one try.
        return self._finish(self._on_timeout) if self._protocol == "tcp" else None

    def _send_bulk(self, sock: socket.socket) -> None:
        """Send more than a jumbo frame of data and await as much back, to detect a path that drops large
        packets."""

        def count_bulk_reply() -> None:
            """Count the bytes that the peer sends back, and pass the probe when all have come or the
            connection ends."""
            data = b""
            with contextlib.suppress(OSError):
                data = sock.recv(BULK_BYTES)
            self._missing -= len(data)
            # A connection that ends says nothing about sizes.
            if not data or self._missing <= 0:
                self._finish("ok")

        self._on_timeout = "stalls"
        self._loop.on_readable(sock, count_bulk_reply)
        sock.send(bytes(BULK_BYTES))

    def _finish(self, result: str) -> None:
        """Store the probe's result and close its socket, unless it already has a result."""
        if not self.result:
            self.result = result
            if self._sock:
                self._loop.close(self._sock)
