"""Reads the stored descriptions of our tasks. It imports no task and no runbook, so messages can use it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, TypedDict

from overweave.core.grouping import group_by_key

LAB, RUNBOOK = "lab", "runbook"
CATALOGUE_FILE = Path(__file__).with_name("tasks.jsonl")


class CatalogueEntry(TypedDict):
    """One task's help and options, as stored in tasks.jsonl so that listing tasks needs no imports.

    ``part`` says where the task is defined: a module's name, or a runbook script's key from
    `compute_runbook_key`.
    """

    name: str
    part: str
    section: str
    featured: int
    doc: str
    arguments: list[dict[str, Any]]


def read_entries() -> dict[str, list[CatalogueEntry]]:
    """Read the pre-generated task descriptions from tasks.jsonl, grouped by the module or runbook that
    defines them."""
    return group_by_key(
        (entry["part"], entry) for entry in map(json.loads, CATALOGUE_FILE.read_bytes().splitlines())
    )


def name_task(entry: CatalogueEntry) -> str:
    """Return what users type for a task."""
    group = "" if entry["part"].isidentifier() else f"{RUNBOOK}."
    return f"{f'{LAB}.' if entry['part'] == LAB else group}{entry['name']}"
