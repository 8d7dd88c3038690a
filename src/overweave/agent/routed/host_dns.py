"""Answers the DNS queries that nftables diverts from the host itself (see `dns_diversion`).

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

from overweave.agent.linux.listeners import NETLINK_SOCK_DIAG, dump_sockets
from overweave.agent.linux.netlink import open_netlink_socket
from overweave.agent.linux.sockets import get_address_family
from overweave.agent.model.routed_config import DNS_PORT, MARK, RoutedConfig
from overweave.agent.runtime.server import open_server_socket
from overweave.agent.runtime.service import notify_systemd, take_inherited_sockets

from .dns_diversion import get_agent_dns_addresses
from .dns_server import (
    TCP_BYTES,
    UDP_BYTES,
    WorkerThreads,
    build_answer,
    build_server_failure,
    forward_query,
    parse_question,
    serve_stream,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from overweave.agent.runtime.loop import EventLoop

    from .names import DnsZone

SO_ORIGINAL_DST, CONNECTED, STANDARD_PORT = 80, 1, 53
SOCKET_INFO = struct.Struct("=6x2s16x16s24xII")
"""Of an inet_diag_msg: the peer's port and address, the owner's uid, and the inode."""
ENGINE_WAIT_SECONDS = 4


class HostResolver:
    """The DNS server that lets the host itself resolve container names. nftables diverts those queries to
    it."""

    def __init__(
        self,
        config: RoutedConfig,
        zone: DnsZone,
        threads: WorkerThreads,
        is_engine_socket: Callable[[int], bool],
    ) -> None:
        """Open the sockets, or take those that systemd has kept. Raises `OSError` if the port is taken."""
        self._zone, self._threads, self._is_engine_socket = zone, threads, is_engine_socket
        self._answers_engine_until = 0.0
        addresses = get_agent_dns_addresses(config)
        self._sockets = take_inherited_sockets(lambda sock: sock.getsockname()[1] == DNS_PORT)
        self.has_predecessor = bool(self._sockets)
        kept = {(sock.getsockname()[0], sock.type) for sock in self._sockets}
        for address in addresses:
            for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
                if (address, kind) not in kept:
                    self._listen(address, kind)

    def _listen(self, address: str, kind: socket.SocketKind) -> None:
        """Open a DNS server socket, and have systemd keep it across restarts. Raises `OSError`, except if
        ``address`` is ::1 and the host lacks IPv6."""
        try:
            sock = open_server_socket(address, DNS_PORT, kind)
        except OSError as e:
            # A host may lack IPv6.
            if address != "::1" or e.errno == errno.EADDRINUSE:
                raise OSError(f"can't listen at {address}, port {DNS_PORT}: {e.strerror}") from e
        else:
            self._sockets.append(sock)
            # systemd keeps it open while the agent restarts, so that clients wait and are not refused.
            notify_systemd("FDSTORE=1", sock.fileno())

    def start(self, loop: EventLoop, *, is_upgrade: bool) -> None:
        """Start answering the host's DNS queries.

        With ``is_upgrade``, queries from dockerd are answered too for a short time, instead of being
        relayed. Set it when replacing an older agent (format 1): containers reached that agent through
        Docker's resolver, and some of their queries may still be waiting.
        """
        if is_upgrade:
            self._answers_engine_until = time.monotonic() + ENGINE_WAIT_SECONDS
        for sock in self._sockets:
            sock.setblocking(False)
            take = partial(
                self._receive_udp_query if sock.type == socket.SOCK_DGRAM else self._accept_tcp_client, sock
            )
            loop.on_readable(sock, partial(self._threads.start_next, sock, take))

    def _receive_udp_query(self, sock: socket.socket) -> Callable[[], None]:
        """Read one datagram, and return the task that answers it."""
        return partial(self._answer_datagram, sock, *sock.recvfrom(UDP_BYTES))

    def _answer_datagram(self, sock: socket.socket, query: bytes, client: Any) -> None:
        """Answer a UDP query from the container names, or relay it to its original server if dockerd sent
        it."""
        with contextlib.suppress(OSError):
            if server := self._find_engine_upstream(sock.family, socket.IPPROTO_UDP, client[1]):
                sock.sendto(_forward_past_divert(socket.SOCK_DGRAM, server, query), client)
            elif question := parse_question(query):
                records = self._zone.find_for_host(question.name)
                sock.sendto(build_answer(question, records, question.room), client)

    def _accept_tcp_client(self, sock: socket.socket) -> Callable[[], None]:
        """Accept a TCP connection, and return the task that serves it."""
        client, address = sock.accept()
        return partial(serve_stream, client, partial(self._answer_tcp_query, client, address[1]))

    def _answer_tcp_query(self, client: socket.socket, port: int, query: bytes) -> bytes:
        """Return the answer to a DNS query over TCP from the client's source ``port``.

        Queries from dockerd, and those for anything but a container, are relayed to the server that they
        were meant for. They arrive here because nftables must divert a connection before it can see the
        query.
        """
        question = parse_question(query)
        records = self._zone.find_for_host(question.name) if question else []
        if question and records and not self._find_engine_upstream(client.family, socket.IPPROTO_TCP, port):
            return build_answer(question, records, TCP_BYTES)
        return _forward_past_divert(socket.SOCK_STREAM, _find_original_server(client), query)

    def _find_engine_upstream(self, family: int, protocol: int, port: int) -> str:
        """Return the name server that dockerd is querying from this local ``port``, or "" if the query should
        be answered as the host's own."""
        if time.monotonic() < self._answers_engine_until:
            return ""
        with open_netlink_socket(NETLINK_SOCK_DIAG) as sock:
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


def _forward_past_divert(kind: socket.SocketKind, server: str, query: bytes) -> bytes:
    """Send a query to a name server, marked so that it is not diverted again, and return the answer."""
    sock = socket.socket(get_address_family(server), kind)
    # Or it would be diverted again.
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
    try:
        return forward_query(sock, (server, STANDARD_PORT), query)
    except OSError:
        # Without the diversion, the client would see the error itself, and not wait for its timeout.
        return build_server_failure(query)
