"""Tells the name that a project has by itself from the one that a run gives it."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from overweave.core.compose import ComposeSource
from overweave.core.wording import split_comma_list

from .loader import ProjectLoader, list_default_env_files
from .read import find_project_files
from .text import ComposeError
from .variables import get_variable, read_variables

NAME_VARIABLE, ENV_FILES_VARIABLE = "COMPOSE_PROJECT_NAME", "COMPOSE_ENV_FILES"
FILE_VARIABLES = ("COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR", "COMPOSE_DISABLE_ENV_FILE")
"""They choose a project's files, and give it no name."""


class Naming(NamedTuple):
    """A project with its two names. One that can't be told is empty.

    - ``usual``: the inventory's name, or else that of the project's own files.
    - ``given``: the name from this run's shell or env files.
    - ``env_files``: those of --env-file, or else of $COMPOSE_ENV_FILES.
    - ``owns_env_files``: there are such files, and the project would read them anyway.
    """

    source: ComposeSource
    usual: str
    given: str
    env_files: tuple[Path, ...]
    owns_env_files: bool

    @property
    def is_contradicted(self) -> bool:
        """Whether the run gives the project another name than it has."""
        return bool(self.usual and self.given) and self.usual != self.given


def read_naming(source: ComposeSource, env_files: Sequence[Path] = ()) -> Naming:
    """Return a project's names in a run with these values of --env-file. The project's own files may be
    missing or broken, because many tasks don't need them. Raises `ComposeError` for the run's env files."""
    of_run = tuple(env_files) or tuple(
        Path(os.path.abspath(source.folder / name))
        for name in split_comma_list(os.environ.get(ENV_FILES_VARIABLE, ""))
    )
    own = {path.resolve() for path in source.env_files or list_default_env_files(source.folder)}
    foreign = [path for path in of_run if path.resolve() not in own and (env_files or path.is_file())]
    bare_shell = {name: os.environ[name] for name in FILE_VARIABLES if name in os.environ}
    by_itself = _derive_name(source, bare_shell)
    in_run = _derive_name(replace(source, env_files=of_run or source.env_files), os.environ)
    if (variables := read_variables(foreign, os.environ)).get(NAME_VARIABLE):
        given = in_run or get_variable(variables, NAME_VARIABLE) or ""
    else:
        # An env file that merely hides the name in .env gives none.
        kept = tuple(path for path in of_run if path.resolve() in own)
        unaided = _derive_name(replace(source, env_files=of_run), bare_shell, kept) if of_run else by_itself
        given = in_run if in_run != unaided else ""
    owns_env_files = bool(of_run) and all(path.resolve() in own for path in of_run)
    return Naming(source, source.project or by_itself, given, of_run, owns_env_files)


def _derive_name(
    source: ComposeSource, shell: Mapping[str, str], env_files: Sequence[Path] | None = None
) -> str:
    """Return the name that Compose would take without -p, or "" if the files can't tell it. ``env_files``
    replace the project's as the origin of variables."""
    with contextlib.suppress(ComposeError):
        found = find_project_files(source, shell)
        variables = read_variables(found.env_files if env_files is None else env_files, shell)
        return ProjectLoader().derive_name(found.files, variables)
    return ""
