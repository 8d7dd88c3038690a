"""Asks the kernel for a container's open TCP connections, and who has last spoken on each."""

from __future__ import annotations

import contextlib
import socket
import struct
from typing import NamedTuple

from overweave.agent.linux.listeners import DIAG_MESSAGE_BYTES, NETLINK_SOCK_DIAG, dump_sockets
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.netlink import open_netlink_socket, parse_attributes

ESTABLISHED, SYN_SENT, SYN_RECEIVED, CLOSE_WAIT = 1, 2, 3, 8
TCP_INFO, TRAFFIC = 2, struct.Struct("=44xI4xI64xQQ")
"""The attribute of an inet_diag_msg with the tcp_info, and in that last_data_sent and last_data_recv, both in
milliseconds, bytes_acked and bytes_received."""


class Connection(NamedTuple):
    """A connection between its own ``port`` and a ``peer_port``. The last two fields are in milliseconds, and
    the four before them in bytes."""

    state: int
    port: int
    peer_port: int
    unread: int
    unsent: int
    sent: int
    received: int
    since_sent: int
    since_received: int

    def is_active(self, seconds: float) -> bool:
        """Return whether it has something in a queue, or has sent something within so many seconds."""
        return bool(self.unread or self.unsent) or self.since_sent < seconds * 1000

    def is_ignored(self, seconds: float) -> bool:
        """Return whether a request has waited on it for so many seconds, and not a byte was read."""
        return self.unread > 1 and self.received <= self.unread + 1 and self.since_received >= seconds * 1000

    @property
    def has_spoken_last(self) -> bool:
        # The first words often come in the same tick as the handshake, whose SYN may count as a byte.
        return self.since_sent < self.since_received or (self.sent > 1 and not self.received)

    @property
    def has_listened_last(self) -> bool:
        return self.since_received < self.since_sent or (self.received > 0 and not self.sent)


def list_connections(pid: int) -> list[Connection]:
    """Return the open TCP connections in a process's network; none if it has ended."""
    states = ESTABLISHED, SYN_SENT, SYN_RECEIVED, CLOSE_WAIT
    with contextlib.suppress(OSError):
        with enter_namespace(f"/proc/{pid}/ns/net"):
            sock = open_netlink_socket(NETLINK_SOCK_DIAG)
        with sock:
            return [
                _parse_connection(message)
                for family in (socket.AF_INET, socket.AF_INET6)
                for message in dump_sockets(sock, family, socket.IPPROTO_TCP, states, extension=TCP_INFO)
            ]
    return []


def _parse_connection(message: bytes) -> Connection:
    (port, peer_port), (unread, unsent) = (
        struct.unpack_from("!HH", message, 4),
        struct.unpack_from("=II", message, 56),
    )
    # One in its handshake has no details.
    details = parse_attributes(message[DIAG_MESSAGE_BYTES:]).get(TCP_INFO, b"").ljust(TRAFFIC.size, b"\0")
    since_sent, since_received, sent, received = TRAFFIC.unpack_from(details)
    return Connection(message[1], port, peer_port, unread, unsent, sent, received, since_sent, since_received)
