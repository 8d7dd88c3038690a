"""What the kernel remembers of connections in this network namespace, counted by their ends."""

from __future__ import annotations

import contextlib
import socket
import struct
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from .conntrack import ASSURED, SEEN_REPLY, address_text, connections
from .listeners import NETLINK_SOCK_DIAG, TCP_LISTEN, dump_sockets
from .netlink import DUMP, NETFILTER, NFTABLES, ask, attributes, open_socket, set_named
from .packets import PROBE_PORT
from .policy_tables import FIRST_CLIENT_PORT
from .routed_config import POLICY_TABLE

if TYPE_CHECKING:
    from collections.abc import Iterator

TCP, UDP = socket.IPPROTO_TCP, socket.IPPROTO_UDP
TRACKED_OPEN = 3
SOCKET_OPEN, SOCKET_CLOSING = 1, (4, 5, 6, 8, 9, 11)
"""States of TCP: connection tracking has other numbers than sockets."""
GET_ELEMENTS = 13


class Alike(NamedTuple):
    """Connections that differ only in the client's port. The client has ``called`` an address and a port,
    which NAT may have changed to ``server`` and ``port``. ``backwards``: by their ports, the client is the
    server."""

    client: str
    server: str
    protocol: int
    port: int
    called: tuple[str, int]
    is_open: bool
    answered: bool = True
    backwards: bool = False


def tracked() -> dict[Alike, int]:
    """Without the probes of `check`, and other TCP that did not finish its handshake. Raises `OSError`."""
    counts = Counter(
        (
            there.source,
            back.source,
            there.protocol,
            back.source_port,
            (there.target, there.target_port),
            there.protocol != TCP or state == TRACKED_OPEN,
            bool(status & SEEN_REPLY),
            there.source_port < FIRST_CLIENT_PORT <= there.target_port,
        )
        for there, back, status, state in connections()
        if status & ASSURED
        or (there.protocol != TCP and PROBE_PORT not in (there.source_port, there.identifier))
    )
    return {Alike._make(key): count for key, count in counts.items()}


def ipv6_sockets() -> dict[Alike, int]:
    """Docker has a container's kernel track only IPv4. Raises `OSError`."""
    counts: Counter[Alike] = Counter()
    for protocol in (TCP, UDP):
        sockets = list(_tcp_sockets() if protocol == TCP else _udp_sockets())
        listening = {own[1] for state, own, _ in sockets if state == TCP_LISTEN}
        for state, own, peer in sockets:
            if state != TCP_LISTEN and peer[1]:
                serves = own[1] in listening or own[1] < FIRST_CLIENT_PORT <= peer[1]
                client, server = (peer, own) if serves else (own, peer)
                counts[Alike(client[0], server[0], protocol, server[1], server, state == SOCKET_OPEN)] += 1
    return counts


def _tcp_sockets() -> Iterator[tuple[int, tuple[str, int], tuple[str, int]]]:
    """The state, the own end and the peer of each, from its inet_diag_msg."""
    states = (SOCKET_OPEN, *SOCKET_CLOSING, TCP_LISTEN)
    with open_socket(NETLINK_SOCK_DIAG) as sock:
        for message in dump_sockets(sock, socket.AF_INET6, TCP, states):
            state, own_port, peer_port, own, peer = struct.unpack_from("!xB2xHH16s16s", message)
            yield state, (address_text(own), own_port), (address_text(peer), peer_port)


def _udp_sockets() -> Iterator[tuple[int, tuple[str, int], tuple[str, int]]]:
    """Read the same from /proc: some kernels, as that of the Raspberry Pi 5, lack udp_diag."""

    def parse_end(text: str) -> tuple[str, int]:
        address, port = text.split(":")
        words = struct.unpack("!4I", bytes.fromhex(address))
        return address_text(struct.pack("=4I", *words)), int(port, 16)

    with contextlib.suppress(FileNotFoundError), open("/proc/thread-self/net/udp6") as file:
        for line in file.readlines()[1:]:
            _, own, peer, state, *_ = line.split()
            yield int(state, 16), parse_end(own), parse_end(peer)


def dropped() -> Iterator[tuple[str, str, int, int]]:
    """Client, server, protocol and port from the policy's sets. By netlink, since each version of `nft`
    prints them otherwise. Raises `OSError`."""
    for name, size in (("dropped_ip", 4), ("other_ip", 4), ("dropped_ip6", 16), ("other_ip6", 16)):
        with contextlib.suppress(FileNotFoundError):
            for key in _keys(name):
                # Each part of a key takes a multiple of four bytes.
                client, server, protocol, port = struct.unpack_from(f"!{size}s{size}sB3xH", key + bytes(2))
                yield address_text(client), address_text(server), protocol, port


def _keys(name: str) -> Iterator[bytes]:
    """As in linux/netfilter/nf_tables.h: a list of elements, each with its key's value."""
    with open_socket(NETFILTER) as sock:
        for message in ask(sock, NFTABLES << 8 | GET_ELEMENTS, set_named(POLICY_TABLE, name), DUMP):
            elements = attributes(message[4:]).get(3, b"")
            while elements:
                size = max(struct.unpack_from("=H", elements)[0], 4)
                yield attributes(attributes(elements[4:size])[1])[1]
                elements = elements[size + -size % 4 :]
