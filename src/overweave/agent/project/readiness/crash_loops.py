"""Tells a container that keeps crashing from one that its restart policy is about to bring back."""

from __future__ import annotations

import time
from typing import Any

from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, parse_time
from overweave.agent.project.containers.ports import list_served_ports

from .health_checks import read_health

RECOVERY_SECONDS = 10
"""How long after its first crash a starting container may crash again, as one does that has lost the lock of
a migration."""


class CrashLoop:
    """Follows the restarts of one container, of which Docker had made so many ``restarts`` before."""

    def __init__(self, project: HostProject, restarts: int) -> None:
        self._project, self._restarts = project, restarts
        self._first_crash = time.monotonic() if restarts else None

    def is_hopeless(self, container: Any) -> bool:
        """Return whether an inspected container has just crashed once too often."""
        if container["RestartCount"] <= self._restarts:
            return False
        self._restarts, now = container["RestartCount"], time.monotonic()
        self._first_crash = self._first_crash or now
        if now - self._first_crash <= RECOVERY_SECONDS:
            return False
        self._first_crash = None
        return not self._may_wait_for_another(container)

    def _may_wait_for_another(self, container: Any) -> bool:
        """Return whether another container of the project on this host is in the middle of a long start."""
        project, started = self._project, self._project.record["started"]
        for entry in project.list_entries(started):
            is_other = entry["Id"] != container["Id"] and entry["State"] == "running"
            if not (other := is_other and project.engine.get(f"/containers/{entry['Id']}/json")):
                continue
            if health := read_health(other):
                is_starting = health == "starting"
            else:
                has_listened = started[get_label(entry, "service")].get("has_listened", False)
                is_starting = has_listened and not list_served_ports(other)
            # One that crashes, too, never gets so old.
            if is_starting and time.time() - parse_time(other["State"]["StartedAt"]) > RECOVERY_SECONDS:
                return True
        return False
