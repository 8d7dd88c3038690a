"""Asks the kernel which port of the bridge leads to a container. Unlike a MAC, nobody can forge that."""

from __future__ import annotations

import socket
import struct

from .netlink import DUMP, ask, attribute, attributes, open_socket
from .routed_config import BRIDGE

GET_LINK, LINK_BYTES, NAME, MASTER, PEER_NAMESPACE = 18, 16, 3, 10, 37
GET_NAMESPACE, NAMESPACE, PID = 90, 1, 2


def ports() -> dict[bytes, str]:
    """The name of each, by the id of the namespace at its other end. Raises `OSError`."""
    bridge = struct.pack("=I", socket.if_nametoindex(BRIDGE))
    with open_socket(socket.NETLINK_ROUTE) as sock:
        listed = ask(sock, GET_LINK, bytes(LINK_BYTES) + attribute(MASTER, bridge), DUMP)
        links = [attributes(message[LINK_BYTES:]) for message in listed]
    ours = (link for link in links if link.get(MASTER) == bridge and PEER_NAMESPACE in link)
    return {link[PEER_NAMESPACE]: link[NAME].rstrip(b"\0").decode("ascii", "replace") for link in ours}


def namespace_of(pid: int) -> bytes:
    """Ask after `ports`, which makes the kernel give namespaces their ids. Raises `OSError`."""
    with open_socket(socket.NETLINK_ROUTE) as sock:
        (answer,) = ask(sock, GET_NAMESPACE, bytes(4) + attribute(PID, struct.pack("=I", pid)))
    return attributes(answer[4:])[NAMESPACE]
