"""Reads the connections that the kernel knows in this network namespace, counted by client and server."""

from __future__ import annotations

import contextlib
import socket
import struct
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.linux.conntrack import ASSURED, SEEN_REPLY, dump_connections, format_packed_address
from overweave.agent.linux.listeners import NETLINK_SOCK_DIAG, TCP_LISTEN, dump_sockets
from overweave.agent.linux.netlink import (
    DUMP,
    NETFILTER,
    NFTABLES,
    open_netlink_socket,
    pack_nft_set_header,
    parse_attributes,
    send_netlink_request,
)
from overweave.agent.linux.packets import PROBE_PORT
from overweave.agent.model.routed_config import POLICY_TABLE
from overweave.agent.routed.policy_tables import FIRST_CLIENT_PORT

if TYPE_CHECKING:
    from collections.abc import Iterator

TCP, UDP = socket.IPPROTO_TCP, socket.IPPROTO_UDP
CONNTRACK_ESTABLISHED = 3
SOCKET_OPEN, SOCKET_CLOSING = 1, (4, 5, 6, 8, 9, 11)
"""States of TCP: connection tracking has other numbers than sockets."""
GET_ELEMENTS = 13


class ConnectionGroup(NamedTuple):
    """A group of connections that differ only in the client's port.

    - ``server``, ``port``: the server's address and port, after any NAT.
    - ``called``: the address and port that the client dialled, before any NAT.
    - ``backwards``: whether the port numbers suggest that client and server are swapped.
    """

    client: str
    server: str
    protocol: int
    port: int
    called: tuple[str, int]
    is_open: bool
    answered: bool = True
    backwards: bool = False


def count_tracked_connections() -> dict[ConnectionGroup, int]:
    """Count the conntrack entries by group, leaving out the probes of `check` and other TCP that did not
    finish its handshake. Raises `OSError`."""
    counts = Counter(
        (
            original.source,
            reply.source,
            original.protocol,
            reply.source_port,
            (original.target, original.target_port),
            original.protocol != TCP or state == CONNTRACK_ESTABLISHED,
            bool(status & SEEN_REPLY),
            original.source_port < FIRST_CLIENT_PORT <= original.target_port,
        )
        for original, reply, status, state in dump_connections()
        if status & ASSURED
        or (original.protocol != TCP and PROBE_PORT not in (original.source_port, original.identifier))
    )
    return {ConnectionGroup._make(key): count for key, count in counts.items()}


def count_ipv6_sockets() -> dict[ConnectionGroup, int]:
    """Count IPv6 connections from the socket tables, because Docker makes a container's namespace track only
    IPv4. Raises `OSError`."""
    counts: Counter[ConnectionGroup] = Counter()
    for protocol in (TCP, UDP):
        sockets = list(_list_tcp6_sockets() if protocol == TCP else _list_udp6_sockets())
        listening = {local[1] for state, local, _ in sockets if state == TCP_LISTEN}
        for state, local, peer in sockets:
            if state != TCP_LISTEN and peer[1]:
                is_server = local[1] in listening or local[1] < FIRST_CLIENT_PORT <= peer[1]
                client, server = (peer, local) if is_server else (local, peer)
                counts[
                    ConnectionGroup(client[0], server[0], protocol, server[1], server, state == SOCKET_OPEN)
                ] += 1
    return counts


def _list_tcp6_sockets() -> Iterator[tuple[int, tuple[str, int], tuple[str, int]]]:
    """Yield the state, local end and peer of each IPv6 TCP socket, from its inet_diag_msg."""
    states = (SOCKET_OPEN, *SOCKET_CLOSING, TCP_LISTEN)
    with open_netlink_socket(NETLINK_SOCK_DIAG) as sock:
        for message in dump_sockets(sock, socket.AF_INET6, TCP, states):
            state, local_port, peer_port, local, peer = struct.unpack_from("!xB2xHH16s16s", message)
            yield state, (format_packed_address(local), local_port), (format_packed_address(peer), peer_port)


def _list_udp6_sockets() -> Iterator[tuple[int, tuple[str, int], tuple[str, int]]]:
    """Yield the state, local end and peer of each IPv6 UDP socket. This reads /proc, because some kernels,
    such as that of the Raspberry Pi 5, lack udp_diag."""

    def parse_address_and_port(text: str) -> tuple[str, int]:
        address, port = text.split(":")
        words = struct.unpack("!4I", bytes.fromhex(address))
        return format_packed_address(struct.pack("=4I", *words)), int(port, 16)

    with contextlib.suppress(FileNotFoundError), open("/proc/thread-self/net/udp6") as file:
        for line in file.readlines()[1:]:
            _, local, peer, state, *_ = line.split()
            yield int(state, 16), parse_address_and_port(local), parse_address_and_port(peer)


def read_dropped_flows() -> Iterator[tuple[str, str, int, int]]:
    """Yield the client, server, protocol and port of each flow in the policy's sets of drops.

    This uses netlink, since each version of `nft` prints sets differently. Raises `OSError`.
    """
    for name, size in (("dropped_ip", 4), ("other_ip", 4), ("dropped_ip6", 16), ("other_ip6", 16)):
        with contextlib.suppress(FileNotFoundError):
            for key in _dump_set_keys(name):
                # Each part of a key takes a multiple of four bytes.
                client, server, protocol, port = struct.unpack_from(f"!{size}s{size}sB3xH", key + bytes(2))
                yield format_packed_address(client), format_packed_address(server), protocol, port


def _dump_set_keys(name: str) -> Iterator[bytes]:
    """Yield the key of each element of a set in the policy's table, decoded as in
    linux/netfilter/nf_tables.h."""
    with open_netlink_socket(NETFILTER) as sock:
        for message in send_netlink_request(
            sock, NFTABLES << 8 | GET_ELEMENTS, pack_nft_set_header(POLICY_TABLE, name), DUMP
        ):
            elements = parse_attributes(message[4:]).get(3, b"")
            while elements:
                size = max(struct.unpack_from("=H", elements)[0], 4)
                yield parse_attributes(parse_attributes(elements[4:size])[1])[1]
                elements = elements[size + -size % 4 :]
