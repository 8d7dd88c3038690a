"""Tells a project's files from those that only make sense with others."""

from __future__ import annotations

import os
from collections.abc import Sequence

from overweave.core.compose import ComposeSource

from .loader import ProjectLoader
from .read import find_project_files
from .text import ComposeError
from .validate import validate_references
from .variables import read_variables

ALL_PROFILES = ["*"]


def is_fragment(source: ComposeSource, beside: ComposeSource | None = None) -> bool:
    """Return whether files can be read, and lack what only another file could add: a service, its image, or
    something that it refers to. They may use the variables of the project that they stand ``beside``."""
    try:
        return not (_is_complete(source, beside, ()) or _is_complete(source, beside, ALL_PROFILES))
    except ComposeError:
        return False


def is_whole_project(source: ComposeSource) -> bool:
    try:
        return _is_complete(source, None, ()) or _is_complete(source, None, ALL_PROFILES)
    except ComposeError:
        return False


def _is_complete(source: ComposeSource, beside: ComposeSource | None, profiles: Sequence[str]) -> bool:
    """Raises `ComposeError` if the files can't be read."""
    found = find_project_files(source)
    env_files = [*(find_project_files(beside).env_files if beside else ()), *found.env_files]
    variables = read_variables(env_files, os.environ | {"PWD": str(found.folder)})
    model = ProjectLoader().resolve_project(found.files, "", variables, profiles)
    try:
        validate_references(model)
    except ComposeError:
        return False
    networks = {key for service in model["services"].values() for key in service.get("networks") or ()}
    return bool(model["services"]) and networks <= model["networks"].keys()
