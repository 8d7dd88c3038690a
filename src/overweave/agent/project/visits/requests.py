"""The tool's requests about visits."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import read_records
from overweave.agent.project.containers.evidence import read_last_words

from .notes import TASKS_FILE, save_notes
from .visitor import Visitor, count_replicas, make_visits

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from overweave.agent.model.visits import Visit, VisitOrder

RECENT_LOG_SECONDS = 30


def visit_sites(project: HostProject, order: VisitOrder) -> list[Visit]:
    """Make the visits of an order, and return them with their answers."""
    entries = project.engine.get("/containers/json?all=1")
    records = read_records()[0]
    visits = Visitor(project.engine).list_visits(records, entries, order)
    sampled = records if order.get("samples_replicas") else {}
    replicas = order.get("replicas", {name: count_replicas(record) for name, record in sampled.items()})
    visits = make_visits(visits, is_patient=order.get("is_patient", False), replicas=replicas)
    if visits:
        save_notes(TASKS_FILE, visits, {entry["Id"] for entry in entries})
    return visits


def list_logging(project: HostProject, containers: Sequence[str]) -> list[str]:
    """Return the IDs of those containers that have logged something lately, or whose log is no file."""

    def is_logging(key: str) -> bool:
        path = (project.engine.get(f"/containers/{key}/json") or {}).get("LogPath") or ""
        try:
            return time.time() - os.path.getmtime(path) < RECENT_LOG_SECONDS
        except OSError:
            return True

    return [key for key in containers if is_logging(key)]


def read_logs(
    project: HostProject, containers: Sequence[str], lines: int, ages: Mapping[str, float]
) -> dict[str, str]:
    """Return the last words of the containers with these IDs, as far as they still exist. ``ages`` limits
    those of some to so many seconds."""
    inspected = filter(None, (project.engine.get(f"/containers/{key}/json") for key in containers))
    return {c["Id"]: read_last_words(c, lines, ages.get(c["Id"], 0)) for c in inspected}
