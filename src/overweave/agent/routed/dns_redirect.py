"""Redirects a container's DNS queries to sockets of the agent, inside the container's network namespace.

The engine translates 127.0.0.11:53 to a port of its own resolver. A `tproxy` rule then hands the packet to
our socket instead. Without that socket the rule does not match, so a dead agent leaves the engine's resolver
as it was. This is the table, which is written by netlink because starting `nft` takes as long as a container
needs to send its first query:

    table ip overweave {
      chain resolver { type filter hook prerouting priority -150;
        ip daddr 127.0.0.11 meta l4proto udp meta mark != 0x8000000
          ct direction original ct original proto-dst 53 tproxy to 127.0.0.11:UDP_PORT
        # and the same for TCP
      }
    }

All functions act on the network namespace of the calling thread.
"""

from __future__ import annotations

import socket
import struct

from overweave.agent.linux.netlink import (
    CREATE,
    NESTED,
    NETFILTER,
    NFTABLES,
    change_nftables,
    open_netlink_socket,
    pack_attribute,
    pack_nft_expression,
    pack_nft_numbers,
    pack_nft_value,
    send_netlink_request,
)
from overweave.agent.model.routed_config import MARK
from overweave.agent.probe.dns import RESOLVER

TABLE, CHAIN = b"overweave\0", b"resolver\0"
IP_TRANSPARENT, IP_RECVORIGDSTADDR = 19, 20

# From linux/netfilter/nf_tables.h. The numbers of attributes are explained where they are used.
NEW_TABLE, GET_TABLE, DELETE_TABLE, NEW_CHAIN, NEW_RULE, DELETE_RULES = 0, 1, 2, 3, 6, 8
APPEND = 0x800
FAMILY_HEADER = struct.pack("B3x", socket.AF_INET)
PREROUTING, MANGLE_PRIORITY = 0, -150
NETWORK_HEADER, DESTINATION_OFFSET = 1, 16
META_MARK, META_PROTOCOL, CT_DIRECTION, CT_DESTINATION_PORT = 3, 16, 1, 12
EQUAL, NOT_EQUAL, ORIGINAL = 0, 1, b"\0"


def open_redirect_listener(kind: socket.SocketKind) -> socket.socket:
    """Open a UDP or TCP socket that can receive redirected queries. Raises `OSError`."""
    sock = socket.socket(socket.AF_INET, kind)
    sock.setsockopt(socket.IPPROTO_IP, IP_TRANSPARENT, 1)
    sock.setsockopt(socket.IPPROTO_IP, IP_RECVORIGDSTADDR, 1)
    # Port 53 would be missing for a name server in the container.
    sock.bind((RESOLVER[0], 0))
    if kind == socket.SOCK_STREAM:
        sock.listen(512)
    return sock


def open_bypass_socket(kind: socket.SocketKind) -> socket.socket:
    """Open a raw or TCP socket whose packets are not redirected. Raises `OSError`."""
    sock = socket.socket(socket.AF_INET, kind, socket.IPPROTO_RAW if kind == socket.SOCK_RAW else 0)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
    return sock


def install_redirect(udp_port: int, tcp_port: int) -> None:
    """Redirect this namespace's queries for Docker's resolver to the agent's ports, in one nftables
    transaction. Raises `OSError`."""
    table = FAMILY_HEADER + pack_attribute(1, TABLE)
    hook = pack_attribute(4 | NESTED, pack_nft_numbers(PREROUTING, MANGLE_PRIORITY))
    chain = table + pack_attribute(3, CHAIN) + hook + pack_attribute(7, b"filter\0")
    rules = table + pack_attribute(2, CHAIN)
    change_nftables(
        (NEW_TABLE, table, CREATE),
        (NEW_CHAIN, chain, CREATE),
        (DELETE_RULES, rules, 0),
        (NEW_RULE, rules + _encode_rule(socket.IPPROTO_UDP, udp_port), CREATE | APPEND),
        (NEW_RULE, rules + _encode_rule(socket.IPPROTO_TCP, tcp_port), CREATE | APPEND),
    )


def has_redirect() -> bool:
    """Return whether this namespace has the nftables table that redirects DNS to the agent. Raises
    `OSError`."""
    with open_netlink_socket(NETFILTER) as sock:
        try:
            return bool(
                list(
                    send_netlink_request(
                        sock, NFTABLES << 8 | GET_TABLE, FAMILY_HEADER + pack_attribute(1, TABLE)
                    )
                )
            )
        except FileNotFoundError:
            return False


def remove_redirect() -> None:
    """Delete this namespace's nftables table that redirects DNS to the agent. Raises `OSError`, also if there
    is none."""
    change_nftables((DELETE_TABLE, FAMILY_HEADER + pack_attribute(1, TABLE), 0))


def _encode_rule(protocol: int, port: int) -> bytes:
    """Encode for netlink the nftables tproxy rule that sends queries for Docker's resolver to ``port``. Each
    match loads register 1, and compares it."""
    address = socket.inet_aton(RESOLVER[0])
    expressions = (
        pack_nft_expression("payload", pack_nft_numbers(1, NETWORK_HEADER, DESTINATION_OFFSET, len(address))),
        _encode_comparison(EQUAL, address),
        pack_nft_expression("meta", pack_nft_numbers(1, META_PROTOCOL)),
        _encode_comparison(EQUAL, bytes([protocol])),
        pack_nft_expression("meta", pack_nft_numbers(1, META_MARK)),
        _encode_comparison(NOT_EQUAL, struct.pack("=I", MARK)),
        pack_nft_expression("ct", pack_nft_numbers(1, CT_DIRECTION)),
        _encode_comparison(EQUAL, ORIGINAL),
        pack_nft_expression("ct", pack_nft_numbers(1, CT_DESTINATION_PORT) + pack_attribute(3, ORIGINAL)),
        _encode_comparison(EQUAL, struct.pack("!H", RESOLVER[1])),
        pack_nft_expression("immediate", pack_nft_numbers(1) + pack_nft_value(2, address)),
        pack_nft_expression("immediate", pack_nft_numbers(2) + pack_nft_value(2, struct.pack("!H", port))),
        # The family, and the registers that hold the address and the port.
        pack_nft_expression("tproxy", pack_nft_numbers(socket.AF_INET, 1, 2)),
    )
    return pack_attribute(4 | NESTED, b"".join(expressions))


def _encode_comparison(operator: int, value: bytes) -> bytes:
    """Encode the nftables expression that compares register 1 with ``value``."""
    return pack_nft_expression("cmp", pack_nft_numbers(1, operator) + pack_nft_value(3, value))
