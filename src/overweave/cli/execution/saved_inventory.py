"""Saves the hosts and projects of `up` in an inventory, so that later commands need no options."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from overweave.cli.report.inventory_projects import format_projects, insert_projects
from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError, UsageError
from overweave.core.files import write_atomically
from overweave.core.model import Fleet
from overweave.inventory.compose.read import read_project_name

from . import fleet, printed_commands
from .executor import FleetContext
from .inventory_file import DEFAULT_INVENTORY, LAB_INVENTORY, find_inventory_file
from .runner import TaskRun
from .session import add_given_key, prompt_yes_no


def has_inventory(c: FleetContext, file: str | None) -> bool:
    """Return whether the command's hosts come from an inventory."""
    return bool(fleet.read_inventory(c.host_names, file, may_be_lab=not c.own_ssh_config, recalls=True).fleet)


def offer_inventory(c: FleetContext, run: TaskRun, sources: Sequence[ComposeSource], *, save: bool) -> None:
    """Write an inventory if there is none, and the user wants one. With ``save``, add the projects to an
    existing one. Each of the ``sources`` has its project's name."""
    path, is_used = DEFAULT_INVENTORY, has_inventory(c, run.options.inventory)
    benefit = f"{path}, so that later commands here need no options"
    if is_used or os.path.lexists(path):
        if save:
            used = find_inventory_file(c.host_names, run.options.inventory, may_be_lab=not c.own_ssh_config)
            _add_projects(run, used if is_used else path, sources)
    elif not save and (run.options.yes or not sys.stdin.isatty()):
        run.progress("", f"next: --save-inventory writes {benefit}")
    elif save or prompt_yes_no(f"Write {benefit}?"):
        # Imported late: most runs write none.
        from overweave.cli.report.new_inventory import format_short_inventory

        session = run.session
        hosts = format_short_inventory(add_given_key(c, session.wanted), session.fleet, session.found)
        _write_inventory(path, hosts + format_projects(sources, path.parent))
        printed_commands.drop_options("hosts", "network", *printed_commands.PROJECT_OPTIONS)
        run.progress("", f"wrote {path}; next: `overweave ps`")


def _add_projects(run: TaskRun, path: Path | None, sources: Sequence[ComposeSource]) -> None:
    """Add the projects that an inventory lacks. If that can't be done safely, print their lines."""
    try:
        if not (path and path.is_file()) or path.match(str(LAB_INVENTORY)):
            raise ValueError("the inventory is a lab's, or no file")
        added = add_to_inventory(path, sources, run.session.wanted)
    except (OverweaveError, OSError, ValueError) as e:
        reason = e.message if isinstance(e, OverweaveError) else e
        run.progress("", f"warning: no project was saved, because {reason}. An inventory needs these lines:")
        print(format_projects(sources, path.parent if path else Path()).strip(), file=sys.stderr)
        return
    names = ", ".join(source.project for source in added or sources)
    both = "; a command without -p now takes all its projects" if added else ""
    shown = os.path.relpath(path)
    run.progress("", f"added {names} to {shown}{both}" if added else f"{shown} has {names} already")


def add_to_inventory(path: Path, sources: Sequence[ComposeSource], wanted: Fleet) -> list[ComposeSource]:
    """Add the projects that an inventory lacks, and return them. All its lines stay as they are. Raises
    `ValueError` if it has other hosts, or would change in any other way."""
    from overweave.inventory.load import load_fleet, parse_fleet

    before = load_fleet(path)
    if not {*wanted.names} <= {*before.names}:
        raise ValueError(f"{path} has other hosts")
    known = [read_project_name(source) for source in before.compose]
    if not (added := [source for source in sources if source.project not in known]):
        return []
    text = insert_projects(path.read_bytes().decode(), added, path.parent)
    try:
        after = parse_fleet(text, path.parent)
    except OverweaveError:
        after = before
    if replace(after, compose=after.compose[: -len(added)]) != before or after == before:
        raise ValueError(f"{path} is not written as a list to which lines can be added")
    _write_inventory(path.resolve(), text, stat.S_IMODE(path.stat().st_mode))
    return added


def _write_inventory(path: Path, text: str, mode: int = 0o644) -> None:
    try:
        write_atomically(path, text, mode)
    except OSError as e:
        raise UsageError(
            f"{path}: {e.strerror}", hint="`overweave init --to FILE` writes another file"
        ) from e
