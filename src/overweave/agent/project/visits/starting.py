"""Tells whether a release's containers may still be starting, so that a site's error says nothing yet."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, parse_time
from overweave.agent.project.containers.ports import exposes_tcp_port, list_served_ports
from overweave.agent.project.readiness.waiting import CRASH_SECONDS

from .protocols import OTHER_PORTS

if TYPE_CHECKING:
    from collections.abc import Mapping

LISTENED, FINISHED, NEW = "listened", "finished", "new"
"""What a service did before the release. One that only ran, as a worker does, shows no end of its start."""


def is_any_starting(project: HostProject, habits: Mapping[str, str]) -> bool:
    """Return whether a container of some services has not yet got as far as their ``habits`` let expect."""
    entries = (entry for entry in project.list_entries(habits) if entry["State"] in ("running", "restarting"))
    inspected = filter(None, (project.engine.get(f"/containers/{entry['Id']}/json") for entry in entries))
    return any(_is_starting(c, habits[get_label(c["Config"], "service")]) for c in inspected)


def _is_starting(container: Any, habit: str) -> bool:
    state = container["State"]
    if habit == FINISHED or state["Status"] != "running":
        return True
    if state.get("Health"):
        # The run has waited for its check.
        return False
    if ports := list_served_ports(container):
        # A database listens while it still recovers.
        return bool(ports & OTHER_PORTS) and time.time() - parse_time(state["StartedAt"]) < CRASH_SECONDS
    return habit == LISTENED or exposes_tcp_port(container)
