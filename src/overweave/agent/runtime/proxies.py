"""Recognizes the programs that find containers by their labels, such as Traefik, and those labels."""

from __future__ import annotations

import hashlib
import json
import re
from typing import TYPE_CHECKING, Any

from overweave.agent.model.programs import LABEL_PREFIXES, ROUTE_PREFIXES, TRAEFIK
from overweave.agent.model.shared_containers import API_SOCKET

if TYPE_CHECKING:
    from collections.abc import Container, Mapping


def recognize_program(
    image: str, labels: Mapping[str, str], command: str = "", among: Container[str] = LABEL_PREFIXES
) -> str:
    """Return which of some known programs a container runs; "" if none."""
    # An image that is built from the program's, or whose tag has moved, still has its title.
    words = (image, labels.get("org.opencontainers.image.title", ""), *command.split()[:2])
    names = (re.split("[:@]", word.rpartition("/")[2])[0].lower() for word in words)
    return next((name for name in names if name in among), "")


def is_traefik(entry: Any) -> bool:
    return recognize_program(entry["Image"], entry.get("Labels") or {}, entry.get("Command", "")) == TRAEFIK


def has_fleet_socket(entry: Any) -> bool:
    return any(API_SOCKET.rpartition("/")[0] in mount["Source"] for mount in entry["Mounts"] or ())


def list_routes(entry: Any) -> list[tuple[str, str]]:
    """Return the labels that tell a proxy how to call a container."""
    labels = (entry.get("Labels") or {}).items()
    return sorted(label for label in labels if label[0].lower().startswith(ROUTE_PREFIXES))


def digest_routes(entry: Any) -> str:
    return hashlib.sha256(json.dumps(list_routes(entry)).encode()).hexdigest()[:12]
