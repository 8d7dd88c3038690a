"""What the fleet socket may tell of a container. Nothing else of the engine's answer leaves a monitor."""

from __future__ import annotations

import json
import re
import zlib
from typing import TYPE_CHECKING, Any, NamedTuple

from .compose_insides import PROJECT_LABEL, SERVICE_LABEL, is_one_off, name_label
from .labels import ROUTED_LABEL
from .placement import ROOT

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

API_SOCKET, FEED_SOCKET = "/run/overweave-socket/docker.sock", "/run/overweave-socket-feed/feed.sock"
PROGRAM = "/var/lib/overweave/monitor/socket.sh"
"""The server. A monitor publishes containers only on a host that has it."""
HOST_LABEL = "io.overweave.host"
MAX_CONTAINER_BYTES, MAX_CONTAINERS = 64 << 10, 10_000
SET, DROP, WHOLE, HOSTS, BEAT, REPORT = "set", "drop", "whole", "hosts", "beat", "report"
"""The messages about a host: a container; the ID of one that is gone; the networks that were asked for and
the IDs of all containers on them. Then the names of all hosts, a sign of life, and `check`'s question."""
ENDPOINT_FIELDS = ("IPAddress", "IPPrefixLen", "GlobalIPv6Address", "GlobalIPv6PrefixLen")
NETWORK_FIELDS = ("Name", "Id", "Driver", "Scope", "Internal", "Ingress", "Labels")


class SharedContainer(NamedTuple):
    """A running container.

    - ``endpoints``: by `identify_network`. They are those of the namespace's owner, if ``mode`` names one.
    - ``networks``: the same networks as the engine describes them, only if it has the socket mounted.
    - ``is_stopping``: it has got its stop signal or is hidden by an update, and should get no new requests.
    """

    id: str
    name: str
    image: str
    labels: dict[str, str]
    state: str
    health: str
    mode: str
    ports: dict[str, Any]
    endpoints: dict[str, dict[str, Any]]
    networks: dict[str, Any] | None = None
    is_stopping: bool = False

    @classmethod
    def decode(cls, value: Any) -> SharedContainer:
        """Build a container from another host's message. Raises `ValueError`."""
        try:
            found = cls(*value)
            bindings = [binding for listed in found.ports.values() for binding in listed or ()]
            texts = (
                *found[:3],
                *found[4:7],
                *found.labels.values(),
                *(binding["HostIp"] for binding in bindings),
            )
            if (
                all(isinstance(text, str) for text in texts)
                and re.fullmatch("[0-9a-f]{64}", found.id)
                and all(re.fullmatch("[0-9]{1,5}/[a-z]+", port) for port in found.ports)
                and all(re.fullmatch("[0-9]{1,5}", binding["HostPort"]) for binding in bindings)
                and all(endpoint.keys() == {*ENDPOINT_FIELDS} for endpoint in found.endpoints.values())
            ):
                return found
        except (TypeError, AttributeError, LookupError):
            pass
        raise ValueError("this is no container")

    @property
    def is_oversized(self) -> bool:
        return len(json.dumps(self)) > MAX_CONTAINER_BYTES

    def limit_to(self, networks: Container[str]) -> SharedContainer | None:
        """Return what a caller on these networks may know of it; None for nothing."""
        endpoints = {key: endpoint for key, endpoint in self.endpoints.items() if key in networks}
        return self._replace(endpoints=endpoints, networks=None) if endpoints else None

    def compute_checksums(self) -> dict[str, int]:
        """Return a checksum of its description on each of its networks."""
        own = zlib.crc32(json.dumps(self[:8], sort_keys=True).encode())
        return {
            key: zlib.crc32(json.dumps(end, sort_keys=True).encode(), own)
            for key, end in self.endpoints.items()
        }


def identify_service(labels: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the Compose project and service of a replica, and None for any other container."""
    project, service = labels.get(PROJECT_LABEL), labels.get(SERVICE_LABEL)
    return (project, service) if project and service and not is_one_off(labels) else None


def is_started_by_up(labels: Mapping[str, str]) -> bool:
    return labels.get(name_label("project.working_dir"), "").startswith(f"{ROOT}/")


def identify_network(network: Any) -> str:
    """Return a key that is the same on all hosts for a network that spans them, and else differs."""
    routed = (network.get("Labels") or {}).get(ROUTED_LABEL)
    is_overlay = network["Driver"] == "overlay"
    return f"{'fleet' if routed or is_overlay else 'local'} {network['Name']} {routed or network['Id']}"


def spans_hosts(key: str) -> bool:
    return key.startswith("fleet ")
