"""Reads the ports that a service publishes. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from overweave.agent.model.needs import Ports

from .normalize import require_list

RANGE = re.compile(r"([1-9]\d{0,4})(?:-(\d{1,5}))?", re.ASCII)


class _Published(NamedTuple):
    """The host's ports in an entry of `ports:`. With ``takes_any``, a container gets just one of them."""

    ports: Ports
    takes_any: bool


def read_protocols(service: Mapping[str, Any]) -> dict[str, str]:
    """Return the `app_protocol` of each of a container's TCP ports that has one."""
    entries = (entry for entry in require_list(service.get("ports"), "ports") if isinstance(entry, dict))
    declared = (e for e in entries if e.get("app_protocol") and str(e.get("protocol")).lower() != "udp")
    return {
        port[1]: str(entry["app_protocol"]).lower()[:100]
        for entry in declared
        if (port := RANGE.fullmatch(str(entry.get("target")))) and int(port[1]) < 65536
    }


def list_fixed_ports(service: Mapping[str, Any]) -> Iterator[Ports]:
    """Yield the host's ports without which the service can't start."""
    return (entry.ports for entry in _list_published(service) if not entry.takes_any)


def list_port_ranges(service: Mapping[str, Any]) -> Iterator[Ports]:
    """Yield the ranges of the host's ports of which Docker gives each container any free one."""
    return (entry.ports for entry in _list_published(service) if entry.takes_any)


def split_port_entry(entry: object) -> tuple[str, str, str, str]:
    """Return the host's address, its ports, the container's ports and the protocol of an entry."""
    if isinstance(entry, dict):
        address, published, target, protocol = (
            str(entry.get(key) or "") for key in ("host_ip", "published", "target", "protocol")
        )
    else:
        mapping, _, protocol = str(entry).partition("/")
        address, published, target = ("", "", *mapping.rsplit(":", 2))[-3:]
    return address.strip("[]"), published, target, protocol.lower() or "tcp"


def _list_published(service: Mapping[str, Any]) -> Iterator[_Published]:
    """Yield the entries that name ports of the host. Compose judges what is malformed."""
    if service.get("network_mode") == "host":
        return
    for entry in require_list(service.get("ports"), "ports"):
        address, published, target, protocol = split_port_entry(entry)
        if match := RANGE.fullmatch(published):
            first, last = int(match[1]), int(match[2] or match[1])
            ports = Ports(address, first, last, protocol)
            yield _Published(ports, takes_any=first < last and "-" not in target)
