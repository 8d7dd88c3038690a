"""Answers the DNS queries of a routed network's containers, and passes the rest on to the engine.

A UDP query that is not ours is sent again with the client's own address, past the redirect. The engine then
answers the client directly. So the agent keeps no state for it, and can't lose it by a restart.
"""

from __future__ import annotations

import socket
import struct
from functools import partial
from typing import TYPE_CHECKING

from overweave.agent.linux.packets import UDP_HEADER
from overweave.agent.linux.sockets import enlarge_receive_buffer
from overweave.agent.probe.dns import RESOLVER
from overweave.agent.runtime.loop import MAX_BURST, EventLoop

from .bridge_ports import list_bridge_ports
from .dns_server import (
    TCP_BYTES,
    UDP_BYTES,
    WorkerThreads,
    build_answer,
    forward_query,
    parse_question,
    serve_stream,
)
from .names import NameDirectory, RoutedContainer

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

RESOLVER_ADDRESS = socket.inet_aton(RESOLVER[0])
IP_UDP_HEADERS = struct.Struct("!B7xBB2x4s4sHHH2x")
"""The IPv4 and UDP headers. The kernel fills in IPv4's length and checksum; UDP needs no checksum."""
VERSION_AND_LENGTH, PACKET_TTL = 0x45, 64
HOLD_QUERY_SECONDS = 1.5
"""How long a container's first query waits for the engine to report its links and its other networks."""


class _ContainerSockets:
    """The sockets that receive and answer one container's DNS queries. Queries wait in them until
    ``is_served`` is set."""

    def __init__(self, port: str, udp: socket.socket, tcp: socket.socket, raw: socket.socket) -> None:
        self.port, self.udp, self.tcp, self.raw = port, udp, tcp, raw
        self.is_served = self.is_overdue = False
        self.stand_in = RoutedContainer((), ())
        """What the kernel knows of the container, for as long as the engine has not described it."""


class ContainerResolver:
    """The DNS server for this host's containers, with sockets in each container's namespace."""

    def __init__(
        self,
        loop: EventLoop,
        directory: NameDirectory,
        threads: WorkerThreads,
        open_stream: Callable[[str], socket.socket],
        networks: Mapping[int, str],
    ) -> None:
        """Set up the DNS server. ``open_stream`` takes the name of a container's veth on the bridge, and
        opens a TCP socket in that container's namespace. ``networks`` has their names by segment."""
        self._loop, self._directory, self._threads, self._open_stream = loop, directory, threads, open_stream
        self._clients: dict[str, _ContainerSockets] = {}
        self._containers: dict[str, RoutedContainer] = {}
        self._networks = networks
        self._has_started = False

    def attach(self, port: str, udp: socket.socket, tcp: socket.socket, raw: socket.socket) -> None:
        """Take over the DNS sockets of the container at this bridge port."""
        self._clients[port] = client = _ContainerSockets(port, udp, tcp, raw)
        enlarge_receive_buffer(udp)
        for sock in (udp, tcp, raw):
            sock.setblocking(False)
        for sock in (udp, tcp):
            self._loop.on_readable(sock, partial(self._hold_queries, client, sock))
        self._serve_if_ready(client)

    def detach(self, port: str) -> None:
        """Close the DNS sockets of the container at this bridge port."""
        client = self._clients.pop(port)
        for sock in (client.udp, client.tcp, client.raw):
            self._loop.close(sock)

    def describe(self, containers: Iterable[RoutedContainer]) -> None:
        """Store Docker's details of this host's containers, and start answering the DNS queries that waited
        for those details."""
        # One that has left the list keeps its description until its sockets are gone.
        kept = {port: container for port, container in self._containers.items() if port in self._clients}
        self._containers = {**kept, **{container.port: container for container in containers}}
        for client in self._clients.values():
            self._serve_if_ready(client)

    def start(self) -> None:
        """Start answering DNS queries. Call this once the other hosts' container names are known."""
        self._has_started = True
        self.describe(())

    def _hold_queries(self, client: _ContainerSockets, sock: socket.socket) -> None:
        """Leave a container's queries unread until the engine has reported the container, or a timeout
        passes."""
        self._loop.on_readable(sock, None)
        self._loop.call_later(HOLD_QUERY_SECONDS, partial(self._on_hold_timeout, client))

    def _on_hold_timeout(self, client: _ContainerSockets) -> None:
        """Stop waiting for Docker to report a container, and let its queued DNS queries be answered."""
        client.is_overdue = True
        if self._clients.get(client.port) is client and not client.is_served:
            ports = next(
                (ports for ports in list_bridge_ports().values() if client.port in ports.values()), {}
            )
            networks = sorted(name for segment, name in self._networks.items() if segment in ports)
            client.stand_in = RoutedContainer((), (), networks=tuple(networks))
            self._serve_if_ready(client)

    def _serve_if_ready(self, client: _ContainerSockets) -> None:
        """Start answering a container's queries if the resolver has started, and the container is known or
        has waited too long."""
        if (
            self._has_started
            and not client.is_served
            and (client.is_overdue or client.port in self._containers)
        ):
            client.is_served = True
            self._loop.on_readable(client.udp, partial(self._answer_datagrams, client))
            accept = partial(self._accept_tcp_client, client)
            self._loop.on_readable(client.tcp, partial(self._threads.start_next, client.tcp, accept))

    def _answer_datagrams(self, client: _ContainerSockets) -> None:
        """Answer a container's waiting UDP queries for known names, and pass the rest to Docker's
        resolver."""
        container = self._containers.get(client.port, client.stand_in)
        for _ in range(MAX_BURST):
            try:
                query, control, _, sender = client.udp.recvmsg(UDP_BYTES, 64)
                address, port = socket.inet_aton(sender[0]), sender[1]
                question = parse_question(query)
                if question and (records := self._directory.resolve(container, question)):
                    # From the engine's own port, which connection tracking translates back to 53.
                    engine_port = int.from_bytes(control[0][2][2:4], "big")
                    answer = build_answer(question, records, question.room)
                    packet = _build_udp_packet(RESOLVER_ADDRESS, address, engine_port, port, answer)
                    client.raw.sendto(packet, (sender[0], 0))
                else:
                    client.raw.sendto(
                        _build_udp_packet(address, RESOLVER_ADDRESS, port, RESOLVER[1], query), RESOLVER
                    )
            except (OSError, TypeError):
                # A socket that was released reads as empty, and without a sender.
                return

    def _accept_tcp_client(self, client: _ContainerSockets) -> Callable[[], None]:
        """Accept a TCP connection, and return the task that serves it."""
        return partial(serve_stream, client.tcp.accept()[0], partial(self._answer_tcp_query, client))

    def _answer_tcp_query(self, client: _ContainerSockets, query: bytes) -> bytes:
        """Answer a container's query, asking Docker's resolver for unknown names."""
        container, question = self._containers.get(client.port, client.stand_in), parse_question(query)
        if question and (records := self._directory.resolve(container, question)):
            return build_answer(question, records, TCP_BYTES)
        return forward_query(self._open_stream(client.port), RESOLVER, query)


def _build_udp_packet(source: bytes, target: bytes, source_port: int, target_port: int, data: bytes) -> bytes:
    ports_and_length = (source_port, target_port, UDP_HEADER + len(data))
    return (
        IP_UDP_HEADERS.pack(
            VERSION_AND_LENGTH, PACKET_TTL, socket.IPPROTO_UDP, source, target, *ports_and_length
        )
        + data
    )
