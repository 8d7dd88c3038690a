"""Waits until the services that get no new connections have finished their open requests.

The kernel knows no requests. A connection counts as busy while its client has spoken last, or if either side
has just spoken: a page may be between two of its queries. With TLS, a server may speak without answering, so
all are busy while it waits for another server.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.linux.listeners import DIAG_MESSAGE_BYTES, NETLINK_SOCK_DIAG, dump_sockets
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.netlink import open_netlink_socket, parse_attributes
from overweave.agent.project.base.host_project import HostProject

from .servers import inspect_running

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

ESTABLISHED, SYN_SENT, SYN_RECEIVED, CLOSE_WAIT = 1, 2, 3, 8
TCP_INFO, TRAFFIC = 2, struct.Struct("=44xI4xI64xQQ")
"""The attribute of an inet_diag_msg with the tcp_info, and in that last_data_sent and last_data_recv, both in
milliseconds, bytes_acked and bytes_received."""
RECENT_SECONDS, POLL_SECONDS = 2.0, 0.05
FLIGHT_SECONDS = 0.2
"""For a connection that a client has begun just before the hold."""


class _Connection(NamedTuple):
    state: int
    port: int
    is_active: bool
    has_spoken_last: bool
    has_listened_last: bool


def await_quiet(
    project: HostProject, ports: Mapping[str, Collection[int]], seconds: float, longest: float
) -> None:
    """Wait until some services have no busy connection at their ports, for at most so many seconds. While one
    of their own calls still waits, as after the hold of their database, that time begins anew, up to the
    ``longest``."""
    began = renewed = time.monotonic()
    running = inspect_running(project, ports)
    servers = [(c["State"]["Pid"], own) for name, own in ports.items() for c in running[name]]
    time.sleep(min(FLIGHT_SECONDS, seconds))
    while time.monotonic() < min(renewed + seconds, began + longest):
        counts = [count_open_requests(pid, own) for pid, own in servers]
        if not any(busy for busy, _ in counts):
            return
        if any(waiting for _, waiting in counts):
            renewed = time.monotonic()
        time.sleep(POLL_SECONDS)


def count_open_requests(pid: int, ports: Collection[int]) -> tuple[int, int]:
    """Return how many connections to some ports of a process are busy, and how many of its own calls wait."""
    connections = [*map(_parse_connection, _list_connections(pid))]
    callers = [own for own in connections if own.port in ports]
    calls = [own for own in connections if own.port not in ports]
    is_waiting = any(own.state == SYN_SENT or own.has_spoken_last for own in calls)
    busy = [own for own in callers if is_waiting or own.is_active or own.has_listened_last]
    return len(busy), sum(own.state == SYN_SENT for own in calls)


def _list_connections(pid: int) -> list[bytes]:
    """Return the inet_diag_msg of each open TCP connection of a process; none if it has ended."""
    states = ESTABLISHED, SYN_SENT, SYN_RECEIVED, CLOSE_WAIT
    with contextlib.suppress(OSError):
        with enter_namespace(f"/proc/{pid}/ns/net"):
            sock = open_netlink_socket(NETLINK_SOCK_DIAG)
        with sock:
            return [
                message
                for family in (socket.AF_INET, socket.AF_INET6)
                for message in dump_sockets(sock, family, socket.IPPROTO_TCP, states, extension=TCP_INFO)
            ]
    return []


def _parse_connection(message: bytes) -> _Connection:
    (port,), queues = struct.unpack_from("!H", message, 4), struct.unpack_from("=II", message, 56)
    # One in its handshake has no details.
    details = parse_attributes(message[DIAG_MESSAGE_BYTES:]).get(TCP_INFO, b"").ljust(TRAFFIC.size, b"\0")
    since_sent, since_received, sent, received = TRAFFIC.unpack_from(details)
    # The first words often come in the same tick as the handshake, whose SYN may count as a byte.
    return _Connection(
        state=message[1],
        port=port,
        is_active=any(queues) or since_sent < RECENT_SECONDS * 1000,
        has_spoken_last=since_sent < since_received or (sent > 1 and not received),
        has_listened_last=since_received < since_sent or (received > 0 and not sent),
    )
