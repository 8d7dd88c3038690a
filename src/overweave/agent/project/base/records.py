"""Writes what the tool has decided into a project's record, removes that, and marks the host as drained."""

from __future__ import annotations

import contextlib
import os
import shutil

from overweave.agent.model.drain_mark import DRAIN_FILE, Drain, parse_drain
from overweave.agent.model.placement import ROOT, SCRATCH_FOLDER, STATE_FOLDER, RecordFields
from overweave.agent.model.record_format import locate_record

from .host_project import HostProject, write_durably
from .reserve import RESERVE_FOLDER


def update_record(project: HostProject, fields: RecordFields) -> None:
    project.set_fields(fields)
    project.save_record()


def remove_records(project: HostProject) -> None:
    """Remove all of a project's files in the host's folder of records, and `ROOT` with the last project."""
    # A project's name has no dot. The record goes last, since a later run finds the project by it.
    paths = [
        f"{STATE_FOLDER}/{name}" for name in os.listdir(STATE_FOLDER) if name.startswith(f"{project.name}.")
    ]
    for path in sorted(paths, key=lambda path: path == locate_record(project.name)):
        if os.path.isdir(path):
            shutil.rmtree(path)
        else:
            os.unlink(path)
    _remove_unused_root()


def _remove_unused_root() -> None:
    if not any(name.endswith(".json") for name in os.listdir(STATE_FOLDER)):
        shutil.rmtree(RESERVE_FOLDER, ignore_errors=True)
    if {*os.listdir(ROOT)} <= {os.path.basename(STATE_FOLDER), "lost+found"}:
        # Only a request that has the lock uses it, so what is there was cut off.
        shutil.rmtree(SCRATCH_FOLDER, ignore_errors=True)
        with contextlib.suppress(OSError):
            os.rmdir(STATE_FOLDER)
            os.rmdir(ROOT)


def mark_host(project: HostProject, drain: Drain | None) -> None:
    if drain:
        write_durably(DRAIN_FILE, drain)
    elif os.path.exists(DRAIN_FILE):
        os.unlink(DRAIN_FILE)
        _remove_unused_root()


def read_drain(project: HostProject) -> Drain | None:
    """Return the host's mark, if it is drained."""
    try:
        with open(DRAIN_FILE, encoding="ascii", errors="replace") as file:
            return parse_drain(file.read())
    except (FileNotFoundError, NotADirectoryError):
        return None
