"""Reads the ports that a service publishes. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from overweave.agent.model.needs import Ports

from .normalize import require_list

RANGE = re.compile(r"([1-9]\d{0,4})(?:-(\d{1,5}))?", re.ASCII)


def list_fixed_ports(service: Mapping[str, Any]) -> Iterator[Ports]:
    """Yield the host's ports without which the service can't start. Compose judges what is malformed."""
    for entry in () if service.get("network_mode") == "host" else require_list(service.get("ports"), "ports"):
        if isinstance(entry, dict):
            address, published, target, protocol = (
                str(entry.get(key) or "") for key in ("host_ip", "published", "target", "protocol")
            )
        else:
            mapping, _, protocol = str(entry).partition("/")
            address, published, target = ("", "", *mapping.rsplit(":", 2))[-3:]
        # For a single target, Docker takes any free port of a range.
        if (match := RANGE.fullmatch(published)) and (not match[2] or "-" in target):
            yield Ports(
                address.strip("[]"), int(match[1]), int(match[2] or match[1]), protocol.lower() or "tcp"
            )
