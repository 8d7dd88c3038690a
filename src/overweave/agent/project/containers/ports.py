"""Asks the kernel and the engine who has the ports that services want, and which a container serves."""

from __future__ import annotations

import contextlib
import errno
import glob
import os
import socket
import struct
from itertools import islice
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.listeners import list_bound_tcp_ports
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.model.needs import ANY_ADDRESS, Holder, Ports
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, get_name, is_of_service

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

LISTENING = {"tcp": "0A", "udp": "07"}
"""The states in /proc/net."""
ESTABLISHED = "01"
FINISHED = ("06", "07")
"""TIME_WAIT and CLOSE, in which a TCP connection has nothing left to deliver."""


def describe_holder(entry: Any) -> Holder:
    is_service = is_of_service(entry)
    labels = (get_label(entry, "project"), get_label(entry, "service")) if is_service else ()
    return Holder(f"the container {get_name(entry)}", *labels)


def find_port_holders(
    project: HostProject, entries: Sequence[Any], wanted: Sequence[Ports]
) -> list[tuple[Ports, Holder]]:
    """Return the taken ports among the wanted ones. ``entries`` are the host's containers."""
    holders = [
        (ports, describe_holder(entry))
        for entry in entries
        for port in entry["Ports"] or ()
        for ports in [
            Ports(port.get("IP", ""), port.get("PublicPort", 0), port.get("PublicPort", 0), port["Type"])
        ]
        if any(map(ports.overlaps, wanted))
    ]
    # Docker's own processes listen on the ports of containers.
    published = {ports[1:] for ports, _ in holders}
    for ports, inode in _list_listeners() if wanted else ():
        clashing = (other for other in wanted if ports[1:] not in published and _may_clash(ports, other))
        for other in clashing:
            if _try_port(other.address, ports.first, ports.protocol) == errno.EADDRINUSE:
                owner = _find_publisher(project, ports) or _find_owner(inode, entries)
                holders.append((ports._replace(address=other.address), owner))
    return holders


def _find_publisher(project: HostProject, ports: Ports) -> Holder | None:
    """Return the container for which Docker listens at a port, although its list shows none. That of a
    container which keeps crashing comes and goes."""
    for entry in project.engine.get("/containers/json?all=1"):
        if entry["State"] in ("running", "restarting"):
            container = project.engine.get(f"/containers/{entry['Id']}/json") or {}
            if any(map(ports.overlaps, _list_bindings(container))):
                return describe_holder(entry)
    return None


def _list_bindings(container: Any) -> Iterator[Ports]:
    """Yield the host's ports that an inspected container asks for, whatever its state."""
    for key, bindings in ((container.get("HostConfig") or {}).get("PortBindings") or {}).items():
        for binding in (binding for binding in bindings or () if binding.get("HostPort", "").isdigit()):
            number = int(binding["HostPort"])
            yield Ports(binding.get("HostIp", ""), number, number, key.partition("/")[2].lower() or "tcp")


def _may_clash(held: Ports, wanted: Ports) -> bool:
    """A socket on ``::`` may have the IPv4 port, too. Only the kernel knows."""
    return wanted.overlaps(held._replace(address="") if held.address == "::" else held)


def list_missing_addresses(wanted: Sequence[Ports]) -> list[str]:
    addresses = {ports.address for ports in wanted} - {*ANY_ADDRESS}
    return [address for address in addresses if _try_port(address, 0, "tcp") == errno.EADDRNOTAVAIL]


def exposes_tcp_port(container: Any) -> bool:
    """Return whether an inspected container declares a TCP port. Compose's `expose` may name no protocol."""
    return any(
        port.partition("/")[2] in ("", "tcp") for port in container["Config"].get("ExposedPorts") or ()
    )


def is_listening(project: HostProject, container_id: str) -> bool:
    """Return whether a container takes TCP connections from others."""
    return bool(list_served_ports(project.engine.get(f"/containers/{container_id}/json")))


def list_served_ports(container: Any, protocol: str = "tcp") -> set[int]:
    """Return the ports at which an inspected container waits for others; none if it is gone."""
    return {port for _, port in list_served_addresses(container, protocol)}


def list_served_addresses(container: Any, protocol: str = "tcp") -> list[tuple[str, int]]:
    """Return the same with the address to which each port is bound."""
    bound = _list_bound_ports(container["State"]["Pid"], protocol) if container else ()
    return [(address, port) for address, port in bound if not _is_loopback(address)]


def _list_bound_ports(pid: int, protocol: str) -> list[tuple[str, int]]:
    """Return the addresses and ports that wait for callers in a process's network. The tables in /proc are
    much slower than sock_diag, but every kernel has them."""
    if protocol == "tcp":
        with contextlib.suppress(OSError), enter_namespace(f"/proc/{pid}/ns/net"):
            if found := list_bound_tcp_ports():
                return [(_format_address(packed), port) for packed, port in found]
    return [(ports.address, ports.first) for ports, _ in _list_listeners(pid, [protocol])]


def is_idle(project: HostProject, container_id: str) -> bool:
    """Return whether a server is seen to have no client. Only those of TCP can be seen."""
    container = project.engine.get(f"/containers/{container_id}/json")
    if not (served := list_served_ports(container)) or list_served_ports(container, "udp"):
        return False
    return not any(
        fields[3] not in (LISTENING["tcp"], *FINISHED) and int(fields[1].split(":")[1], 16) in served
        for fields in _read_sockets(container["State"]["Pid"], "tcp")
    )


def has_outward_connection(container: Any) -> bool:
    """Return whether an inspected container has an open TCP connection to another one, or to a host."""
    rows = _read_sockets(container["State"]["Pid"], "tcp")
    peers = ((_read_address(row[1]), _read_address(row[2])) for row in rows if row[3] == ESTABLISHED)
    return any(own != other and not _is_loopback(other) for own, other in peers)


def _is_loopback(address: str) -> bool:
    return address.startswith("127.") or address == "::1"


def _read_sockets(pid: int | str, protocol: str) -> Iterator[list[str]]:
    """Yield the columns of each socket in a process's network, for IPv4 and IPv6."""
    for name in (protocol, f"{protocol}6"):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/net/{name}", encoding="ascii") as file:
            yield from map(str.split, islice(file, 1, None))


def _list_listeners(
    pid: int | str = "self", protocols: Iterable[str] = LISTENING
) -> Iterator[tuple[Ports, str]]:
    """Yield the port and the inode of each socket that waits for callers, in a process's network."""
    for protocol in protocols:
        for fields in (row for row in _read_sockets(pid, protocol) if row[3] == LISTENING[protocol]):
            port = int(fields[1].split(":")[1], 16)
            yield Ports(_read_address(fields[1]), port, port, protocol), fields[9]


def _read_address(field: str) -> str:
    """Return the address in a column of /proc/net, which also has a port."""
    words = field.split(":")[0]
    return _format_address(
        b"".join(struct.pack("=I", int(words[i : i + 8], 16)) for i in range(0, len(words), 8))
    )


def _format_address(packed: bytes) -> str:
    address = socket.inet_ntop(socket.AF_INET6 if packed[4:] else socket.AF_INET, packed)
    return address[7:] if address.startswith("::ffff:") else address


def _try_port(address: str, number: int, protocol: str) -> int:
    """Return the number of the error with which a port can't be bound; 0 if it can."""
    family = socket.AF_INET if address and ":" not in address else socket.AF_INET6
    try:
        with socket.socket(family, socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol != "udp")
            if family == socket.AF_INET6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, bool(address))
            sock.bind((address, number))
    except OSError as e:
        has_no_ipv6 = e.errno == errno.EAFNOSUPPORT and not address
        return _try_port(ANY_ADDRESS[1], number, protocol) if has_no_ipv6 else e.errno or 0
    return 0


def _find_owner(inode: str, entries: Sequence[Any]) -> Holder:
    """Return the program that has a socket, or its container if that is in the host's network."""
    for path in glob.iglob("/proc/[0-9]*/fd/*"):
        with contextlib.suppress(OSError):
            if os.readlink(path) == f"socket:[{inode}]":
                pid = path.split("/")[2]
                with open(f"/proc/{pid}/cgroup", encoding="utf-8") as file:
                    groups = file.read()
                for entry in (entry for entry in entries if entry["Id"] in groups):
                    return describe_holder(entry)
                with open(f"/proc/{pid}/comm", encoding="utf-8", errors="replace") as file:
                    return Holder(f"the program {file.read().strip()} (pid {pid})")
    return Holder("a program of the host")
