"""Asks the kernel which port of the bridge leads to a container. Unlike a MAC, nobody can forge that."""

from __future__ import annotations

import socket
import struct

from overweave.agent.linux.netlink import (
    DUMP,
    open_netlink_socket,
    pack_attribute,
    parse_attributes,
    send_netlink_request,
)
from overweave.agent.model.routed_config import BRIDGE

GET_LINK, LINK_BYTES, NAME, MASTER, PEER_NAMESPACE = 18, 16, 3, 10, 37
GET_NAMESPACE, NAMESPACE, PID, DESCRIPTOR = 90, 1, 2, 3


def list_bridge_ports() -> dict[bytes, str]:
    """List the names of the bridge's ports, by the id of the namespace at their other end."""
    try:
        bridge = struct.pack("=I", socket.if_nametoindex(BRIDGE))
    except OSError:
        return {}
    with open_netlink_socket(socket.NETLINK_ROUTE) as sock:
        listed = send_netlink_request(
            sock, GET_LINK, bytes(LINK_BYTES) + pack_attribute(MASTER, bridge), DUMP
        )
        links = [parse_attributes(message[LINK_BYTES:]) for message in listed]
    bridge_links = (link for link in links if link.get(MASTER) == bridge and PEER_NAMESPACE in link)
    return {
        link[PEER_NAMESPACE]: link[NAME].rstrip(b"\0").decode("ascii", "replace") for link in bridge_links
    }


def find_namespace_id(*, pid: int = 0, descriptor: int = -1) -> bytes:
    """Return the netlink id of a network namespace, given by a process's ``pid`` or an open file
    ``descriptor``.

    Call `list_bridge_ports` first, which makes the kernel assign these ids. Raises `OSError`.
    """
    kind, number = (PID, pid) if pid else (DESCRIPTOR, descriptor)
    with open_netlink_socket(socket.NETLINK_ROUTE) as sock:
        (answer,) = send_netlink_request(
            sock, GET_NAMESPACE, bytes(4) + pack_attribute(kind, struct.pack("=I", number))
        )
    return parse_attributes(answer[4:])[NAMESPACE]
