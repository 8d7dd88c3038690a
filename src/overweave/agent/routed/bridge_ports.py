"""Asks the kernel which ports of our bridges lead to a container. Unlike a MAC, nobody can forge that."""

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
from overweave.agent.model.segments import SEGMENT_INTERFACE

GET_LINK, LINK_BYTES, NAME, MASTER, PEER_NAMESPACE = 18, 16, 3, 10, 37
NEW_LINK, LINK_GROUP, HAS_CARRIER = 16, 0x1, 1 << 16
GET_NAMESPACE, NAMESPACE, PID, DESCRIPTOR = 90, 1, 2, 3


def list_links() -> dict[bytes, dict[int, bytes]]:
    """Return the netlink attributes of each of the host's interfaces, by its packed index."""
    with open_netlink_socket(socket.NETLINK_ROUTE) as sock:
        listed = send_netlink_request(sock, GET_LINK, bytes(LINK_BYTES), DUMP)
        return {message[4:8]: parse_attributes(message[LINK_BYTES:]) for message in listed}


def get_link_name(link: dict[int, bytes]) -> str:
    return link[NAME].rstrip(b"\0").decode("ascii", "replace")


def parse_port_event(kind: int, message: bytes) -> dict[int, bytes]:
    """Return the attributes of a link that a notification is about, if that link has a carrier and leads into
    another namespace; else none."""
    if kind != NEW_LINK or message[0] or not struct.unpack_from("=I", message, 8)[0] & HAS_CARRIER:
        return {}
    link = parse_attributes(message[LINK_BYTES:])
    return link if PEER_NAMESPACE in link else {}


def list_bridge_ports() -> dict[bytes, dict[int, str]]:
    """List the ports of our bridges by the id of the namespace at their other end.

    Each namespace has its ports' names by the number of their segment, the oldest port first.
    """
    links = list_links()
    names = {index: get_link_name(link) for index, link in links.items()}
    ports: dict[bytes, dict[int, str]] = {}
    for index in sorted(links, key=lambda index: struct.unpack("=I", index)):
        bridge = names.get(links[index].get(MASTER, b""), "")
        segment = SEGMENT_INTERFACE.fullmatch(bridge)
        if (segment or bridge == BRIDGE) and (namespace := links[index].get(PEER_NAMESPACE)):
            ports.setdefault(namespace, {})[int(segment[2]) if segment else 0] = names[index]
    return ports


def list_oldest_ports() -> dict[bytes, str]:
    """List each namespace's oldest port. Unlike the namespace's id, its name is not used again, so it stands
    for the container."""
    return {namespace: next(iter(ports.values())) for namespace, ports in list_bridge_ports().items()}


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
