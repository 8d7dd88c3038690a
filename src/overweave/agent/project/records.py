"""Writes what the tool has decided into a project's record, and marks the host as drained."""

from __future__ import annotations

import os

from overweave.agent.model.placement import DRAIN_FILE, Drain, RecordFields, parse_drain

from .project import HostProject, write_durably


def update_record(project: HostProject, fields: RecordFields) -> None:
    project.set_fields(fields)
    project.save_record()


def mark_host(project: HostProject, drain: Drain | None) -> None:
    if drain:
        write_durably(DRAIN_FILE, drain)
    elif os.path.exists(DRAIN_FILE):
        os.unlink(DRAIN_FILE)


def read_drain(project: HostProject) -> Drain | None:
    """Return the host's mark, if it is drained."""
    try:
        with open(DRAIN_FILE, encoding="ascii", errors="replace") as file:
            return parse_drain(file.read())
    except (FileNotFoundError, NotADirectoryError):
        return None
