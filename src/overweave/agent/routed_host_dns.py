"""Answers the DNS queries that nftables diverts from the host itself (see `routed_divert`).

The engine forwards its containers' queries from the host's namespace, too: from Docker 28 on, and before that
to a resolver on the loopback interface. Those are from containers that are not on the network, so they go on
to the server that they were meant for.
"""

from __future__ import annotations

import contextlib
import errno
import socket
import struct
import time
from functools import partial
from typing import TYPE_CHECKING, Any

from .dns_server import (
    TCP_BYTES,
    UDP_BYTES,
    Threads,
    build_answer,
    forward_query,
    parse_question,
    serve_stream,
)
from .listeners import NETLINK_SOCK_DIAG, dump_sockets
from .netlink import open_socket
from .routed_config import DNS_PORT, MARK, Config
from .routed_divert import servers
from .server import listen
from .service import inherited_sockets, notify
from .sockets import family_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from .loop import Loop
    from .routed_names import Zone

SO_ORIGINAL_DST, CONNECTED, STANDARD_PORT = 80, 1, 53
SOCKET_INFO = struct.Struct("=6x2s16x16s24xII")
"""Of an inet_diag_msg: the peer's port and address, the owner's uid, and the inode."""
ENGINE_WAIT_SECONDS = 4


class HostResolver:
    def __init__(
        self, config: Config, zone: Zone, threads: Threads, is_engine_socket: Callable[[int], bool]
    ) -> None:
        """Open the sockets, or take those that systemd has kept. Raises `OSError` if the port is taken."""
        self._zone, self._threads, self._is_engine_socket = zone, threads, is_engine_socket
        self._answers_engine_until = 0.0
        addresses = servers(config)
        self._sockets = inherited_sockets(lambda sock: sock.getsockname()[1] == DNS_PORT)
        self.has_predecessor = bool(self._sockets)
        kept = {(sock.getsockname()[0], sock.type) for sock in self._sockets}
        for address in addresses:
            for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                if (address, kind) not in kept:
                    self._listen(address, kind)

    def _listen(self, address: str, kind: socket.SocketKind) -> None:
        try:
            sock = listen(address, DNS_PORT, kind)
        except OSError as e:
            # A host may lack IPv6.
            if address != "::1" or e.errno == errno.EADDRINUSE:
                raise OSError(f"can't listen at {address}, port {DNS_PORT}: {e.strerror}") from e
        else:
            self._sockets.append(sock)
            # systemd keeps it open while the agent restarts, so that clients wait and are not refused.
            notify("FDSTORE=1", sock.fileno())

    def start(self, loop: Loop, *, is_upgrade: bool) -> None:
        """Begin to answer. Before an upgrade from format 1, the network's own containers asked by way of
        the engine, and their last queries are still waiting."""
        if is_upgrade:
            self._answers_engine_until = time.monotonic() + ENGINE_WAIT_SECONDS
        for sock in self._sockets:
            sock.setblocking(False)
            take = partial(self._receive if sock.type == socket.SOCK_DGRAM else self._accept, sock)
            loop.on_readable(sock, partial(self._threads.start_next, sock, take))

    def _receive(self, sock: socket.socket) -> Callable[[], None]:
        return partial(self._answer_datagram, sock, *sock.recvfrom(UDP_BYTES))

    def _answer_datagram(self, sock: socket.socket, query: bytes, client: Any) -> None:
        with contextlib.suppress(OSError):
            if server := self._find_engines_server(sock.family, socket.IPPROTO_UDP, client[1]):
                sock.sendto(_forward(socket.SOCK_DGRAM, server, query), client)
            elif question := parse_question(query):
                records = self._zone.find_for_host(question.name)
                sock.sendto(build_answer(question, records, question.room), client)

    def _accept(self, sock: socket.socket) -> Callable[[], None]:
        client, address = sock.accept()
        return partial(serve_stream, client, partial(self._answer_by_tcp, client, address[1]))

    def _answer_by_tcp(self, client: socket.socket, port: int, query: bytes) -> bytes:
        """A connection is diverted before its question is known, so other names go on to their server."""
        question = parse_question(query)
        records = self._zone.find_for_host(question.name) if question else []
        if question and records and not self._find_engines_server(client.family, socket.IPPROTO_TCP, port):
            return build_answer(question, records, TCP_BYTES)
        return _forward(socket.SOCK_STREAM, _find_original_server(client), query)

    def _find_engines_server(self, family: int, protocol: int, port: int) -> str:
        """Return the name server that the socket at a local port is connected to, if it is the engine's."""
        if time.monotonic() < self._answers_engine_until:
            return ""
        with open_socket(NETLINK_SOCK_DIAG) as sock:
            listed = list(dump_sockets(sock, family, protocol, [CONNECTED], port))
        for peer_port, peer, uid, inode in map(SOCKET_INFO.unpack_from, listed):
            if (
                int.from_bytes(peer_port, "big") == STANDARD_PORT
                and uid == 0
                and self._is_engine_socket(inode)
            ):
                return socket.inet_ntop(family, peer[:4] if family == socket.AF_INET else peer)
        return ""


def _find_original_server(client: socket.socket) -> str:
    """Return the address that a diverted TCP connection was meant for. Raises `OSError`."""
    is_ipv6 = client.family == socket.AF_INET6
    raw = client.getsockopt(socket.IPPROTO_IPV6 if is_ipv6 else socket.IPPROTO_IP, SO_ORIGINAL_DST, 28)
    if int.from_bytes(raw[2:4], "big") != STANDARD_PORT:
        raise OSError("the connection was not diverted")
    return socket.inet_ntop(client.family, raw[8:24] if is_ipv6 else raw[4:8])


def _forward(kind: socket.SocketKind, server: str, query: bytes) -> bytes:
    sock = socket.socket(family_of(server), kind)
    # Or it would be diverted again.
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
    return forward_query(sock, (server, STANDARD_PORT), query)
