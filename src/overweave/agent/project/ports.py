"""Asks the kernel and the engine whether a service could publish its ports here."""

from __future__ import annotations

import errno
import socket
from typing import TYPE_CHECKING, Any

from .frames import Failure
from .project import HostProject
from .state import get_label, get_name

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

ANY_ADDRESS = ("", "0.0.0.0", "::")  # noqa: S104


def require_free_ports(
    project: HostProject, service: str, ports: Iterable[Any], staying: Container[str]
) -> None:
    """Raise `Failure` if one of the ports, as Compose lists them, is taken.

    Of the project's own containers, only those of the services that are ``staying`` keep their ports.
    """
    entries = project.engine.get("/containers/json")
    # Docker takes any free port of a range.
    for port in (port for port in ports if str(port.get("published")).isdecimal()):
        number, protocol, address = (
            int(port["published"]),
            port.get("protocol", "tcp"),
            port.get("host_ip", ""),
        )
        holders = [entry for entry in entries if _publishes(entry, number, protocol, address)]
        names = [
            get_name(entry)
            for entry in holders
            if get_label(entry, "project") != project.name or get_label(entry, "service") in staying
        ]
        problem = "" if holders else _try_port(number, protocol, address)
        if names:
            problem = f"the container {names[0]} has it"
        if problem:
            raise Failure(f"service {service} can't get the port {number}/{protocol} here: {problem}")


def _publishes(entry: Any, number: int, protocol: str, address: str) -> bool:
    return any(
        (port.get("PublicPort"), port["Type"]) == (number, protocol)
        and (address in ANY_ADDRESS or port.get("IP", "") in (*ANY_ADDRESS, address))
        for port in entry["Ports"] or ()
    )


def _try_port(number: int, protocol: str, address: str) -> str:
    """Return why a port can't be bound; "" if it can."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol != "udp")
        try:
            sock.bind((address, number))
        except OSError as e:
            if e.errno == errno.EADDRNOTAVAIL:
                return f"the host has no address {address}"
            return f"a program of the host has it, which `ss -tulpn sport = {number}` names"
    return ""
