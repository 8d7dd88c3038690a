"""Chooses the Compose projects of a command."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from overweave.core.compose import ComposeSource
from overweave.core.model import Fleet
from overweave.core.wording import split_comma_list
from overweave.inventory.compose.read import DEFAULT_FILES

PROJECT_HELP = {
    "compose": "the project's Compose file or folder, or FILE:OVERRIDE; repeat the option for more projects",
    "project": "the project's name, as with Compose's -p",
    "env-file": "read the project's variables from this file, in place of .env; repeat the option for more",
}
UPDATE_HELP = {
    "timeout": "how many seconds a health check or a job may take (default: 600)",
    "drain": "how many seconds an old container has for its requests once the new one serves (default: 5)",
}


def apply_compose_options(
    source: ComposeSource, env_files: Sequence[str] | None, profiles: Sequence[str] | None = None
) -> ComposeSource:
    """Return a project with the values of --env-file and --profile, which replace the inventory's."""
    return replace(
        source,
        env_files=tuple(Path(os.path.abspath(path)) for path in env_files or ()) or source.env_files,
        profiles=tuple(split_comma_list(*profiles or ())) or source.profiles,
    )


def choose_sources(fleet: Fleet, files: Sequence[str] | None) -> list[ComposeSource]:
    """Return the projects of --compose, else the inventory's, else that of the current folder, if any.

    A file that the inventory lists has the settings from there.
    """
    sources: list[ComposeSource] = []
    for given in map(ComposeSource.parse, [files] if isinstance(files, str) else files or ()):
        sources += [
            listed
            for listed in fleet.compose
            if _find_file(listed) == _find_file(given) and not given.overrides
        ] or [given]
    here = ComposeSource(Path.cwd())
    is_project = _find_file(here).is_file() or "COMPOSE_FILE" in os.environ
    return sources or list(fleet.compose) or ([here] if is_project else [])


def _find_file(source: ComposeSource) -> Path:
    return next(filter(Path.is_file, (source.file / name for name in DEFAULT_FILES)), source.file).resolve()
