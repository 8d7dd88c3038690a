"""Tells a container that keeps crashing from one that its restart policy is about to bring back."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from overweave.agent.project.addresses.pins import send_question
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, parse_time
from overweave.agent.project.containers.ports import list_served_ports

from .health_checks import read_health

if TYPE_CHECKING:
    from collections.abc import Iterable

IS_ANY_STARTING = "is any starting"
"""The question whether a container on another host is in a long start."""
RECOVERY_SECONDS = 10
"""How long after its first crash a starting container may crash again, as one does that has lost the lock of
a migration."""


class CrashLoop:
    """Follows the restarts of one container, of which Docker had made so many ``restarts`` before."""

    def __init__(self, project: HostProject, restarts: int) -> None:
        self._project, self._restarts = project, restarts
        self._first_crash = time.monotonic() if restarts else None

    def is_hopeless(self, container: Any) -> bool:
        """Return whether an inspected container has just crashed once too often, and no other one's long
        start explains that. Raises `EOFError` if the tool is gone."""
        if container["RestartCount"] <= self._restarts:
            return False
        self._restarts, now = container["RestartCount"], time.monotonic()
        self._first_crash = self._first_crash or now
        if now - self._first_crash <= RECOVERY_SECONDS:
            return False
        self._first_crash = None
        project = self._project
        others = (e for e in project.list_entries(project.record["started"]) if e["Id"] != container["Id"])
        return not (is_any_in_long_start(project, others) or send_question(IS_ANY_STARTING))


def is_any_in_long_start(project: HostProject, entries: Iterable[Any]) -> bool:
    """Return whether one of some containers is in the middle of a long start, for which others may wait."""
    for entry in (entry for entry in entries if entry["State"] == "running"):
        if not (container := project.engine.get(f"/containers/{entry['Id']}/json")):
            continue
        if health := read_health(container):
            is_starting = health == "starting"
        else:
            last = project.record["started"].get(get_label(entry, "service"))
            is_starting = bool(last and last.get("has_listened")) and not list_served_ports(container)
        # One that crashes, too, never gets so old.
        if is_starting and time.time() - parse_time(container["State"]["StartedAt"]) > RECOVERY_SECONDS:
            return True
    return False
