"""Asks the kernel which port of the bridge leads to a container. Unlike a MAC, nobody can forge that."""

from __future__ import annotations

import socket
import struct

from .netlink import DUMP, ask, attribute, attributes, open_socket
from .routed_config import BRIDGE

GET_LINK, LINK_BYTES, NAME, MASTER, PEER_NAMESPACE = 18, 16, 3, 10, 37
GET_NAMESPACE, NAMESPACE, PID, DESCRIPTOR = 90, 1, 2, 3


def ports() -> dict[bytes, str]:
    """List the names of the bridge's ports, by the id of the namespace at their other end."""
    try:
        bridge = struct.pack("=I", socket.if_nametoindex(BRIDGE))
    except OSError:
        return {}
    with open_socket(socket.NETLINK_ROUTE) as sock:
        listed = ask(sock, GET_LINK, bytes(LINK_BYTES) + attribute(MASTER, bridge), DUMP)
        links = [attributes(message[LINK_BYTES:]) for message in listed]
    ours = (link for link in links if link.get(MASTER) == bridge and PEER_NAMESPACE in link)
    return {link[PEER_NAMESPACE]: link[NAME].rstrip(b"\0").decode("ascii", "replace") for link in ours}


def find_namespace_id(*, pid: int = 0, descriptor: int = -1) -> bytes:
    """Return the id of a process's network namespace, or of an open one. Ask after `ports`, which makes the
    kernel give namespaces their ids. Raises `OSError`."""
    kind, number = (PID, pid) if pid else (DESCRIPTOR, descriptor)
    with open_socket(socket.NETLINK_ROUTE) as sock:
        (answer,) = ask(sock, GET_NAMESPACE, bytes(4) + attribute(kind, struct.pack("=I", number)))
    return attributes(answer[4:])[NAMESPACE]
