"""Recognizes the proxies that route by labels, and those labels, in the engine's list of containers."""

from __future__ import annotations

import hashlib
import json
from typing import Any

from overweave.agent.model.shared_containers import API_SOCKET

ROUTE_PREFIXES = ("traefik.", "caddy")


def is_traefik(entry: Any) -> bool:
    # The list has an ID in place of the image's name once that tag has moved.
    title = (entry.get("Labels") or {}).get("org.opencontainers.image.title", "")
    names = (entry["Image"], title, *entry.get("Command", "").split()[:2])
    return any(name.rpartition("/")[2].lower().startswith("traefik") for name in names)


def has_fleet_socket(entry: Any) -> bool:
    return any(API_SOCKET.rpartition("/")[0] in mount["Source"] for mount in entry["Mounts"] or ())


def digest_routes(entry: Any) -> str:
    """Return a digest of the labels that tell a proxy how to call a container."""
    labels = (entry.get("Labels") or {}).items()
    routes = sorted(label for label in labels if label[0].lower().startswith(ROUTE_PREFIXES))
    return hashlib.sha256(json.dumps(routes).encode()).hexdigest()[:12]
