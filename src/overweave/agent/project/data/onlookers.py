"""Finds the containers that see some data in any way, as a backup does through /var/lib/docker/volumes."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from overweave.agent.model.host_health import name_service
from overweave.agent.model.mount_paths import is_within
from overweave.agent.project.base.state import get_label, get_name, is_of_service

if TYPE_CHECKING:
    from collections.abc import Iterable


def list_onlookers(entries: Iterable[Any], path: str) -> list[Any]:
    """Return the listed containers, running or not, that mount a path, a part of it, or a folder above it."""

    def shows_path(mount: Any) -> bool:
        source = os.path.realpath(mount["Source"]).rstrip("/")
        return is_within(path, source) or is_within(source, path)

    return [e for e in entries if path and any(shows_path(m) for m in e["Mounts"] or () if m["Source"])]


def name_onlooker(entry: Any) -> str:
    """Return a container's PROJECT/SERVICE, or else its own name."""
    if is_of_service(entry):
        return name_service(get_label(entry, "project"), get_label(entry, "service"))
    return get_name(entry)
