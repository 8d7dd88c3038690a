"""Finds the files of a Compose project, and has Compose resolve them if it is installed."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from overweave.core.compose import ComposeProject, ComposeSource

from .loader import ProjectLoader, list_default_env_files
from .networks import NetworkReader
from .normalize import normalize_service
from .placement import group_services
from .text import ComposeError, read_project_file
from .variables import UnsetVariable, Variables, get_variable, read_variables

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
DEFAULT_OVERRIDES = tuple(
    f"{stem}.override.{suffix}" for stem in ("compose", "docker-compose") for suffix in ("yml", "yaml")
)
"""Of each list, Compose takes the first file that exists."""
PROJECT_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*")
COMPOSE_SECONDS = 120


def read_projects(sources: Iterable[ComposeSource], hosts: Sequence[str]) -> tuple[ComposeProject, ...]:
    """Read the projects, whose networks are to be on these hosts. Raises `ComposeError`."""
    projects: dict[str, ComposeProject] = {}
    for source in sources:
        project = read_project(source, hosts)
        if projects.setdefault(project.name, project) != project:
            raise ComposeError(
                f"{source.file}: another file is the project {project.name}, too",
                hint="under `compose:` in the inventory, give it a `project:`, or list it in `overrides:`",
            )
    return tuple(projects.values())


def read_project(source: ComposeSource, hosts: Sequence[str]) -> ComposeProject:
    """Read one project as `docker compose up` in its folder would. Raises `ComposeError`."""
    first = Path(os.path.abspath(source.file))
    folder = first if first.is_dir() else first.parent
    variables = read_variables(source.env_files or list_default_env_files(folder), os.environ)
    defaults = _find_default_files(folder, variables)
    files = [*(defaults[:1] if first == folder else [first]), *source.overrides]
    if first == folder and not defaults:
        raise ComposeError(f"{folder} has no {DEFAULT_FILES[0]}", hint="name the Compose file itself")
    files = defaults if files == defaults[:1] else files
    options = [
        *(("-f", os.path.relpath(path, folder)) for path in files if files != defaults),
        *(("--env-file", os.path.relpath(path, folder)) for path in source.env_files),
        *(("--profile", profile) for profile in source.profiles),
    ]
    words = [word for option in options for word in option]
    model = _resolve_model(source, files, variables, folder, words)
    if not PROJECT_NAME.fullmatch(name := model["name"]):
        hint = "give it a `name:` of lower-case letters, digits, '-' and '_'"
        raise ComposeError(f"{files[0]}: the project has no valid name", hint=hint)
    if not model["services"]:
        hint = "name a Compose file; if all services have a profile, set COMPOSE_PROFILES"
        raise ComposeError(f"{files[0]} has no active service", hint=hint)
    reader = NetworkReader(model, files[0], tuple(hosts))
    networks = reader.read_networks()
    # The project's folder may have another name on the hosts.
    command = shlex.join(("docker", "compose", "-p", name, *words, "up", "-d", "--no-deps"))
    groups = group_services(model["services"], command)
    return ComposeProject(name, networks, tuple(reader.external), groups, tuple(reader.notes))


def _find_default_files(folder: Path, variables: Variables) -> list[Path]:
    """Return the files that Compose reads in a folder if no option names any."""
    if listed := get_variable(variables, "COMPOSE_FILE"):
        separator = get_variable(variables, "COMPOSE_PATH_SEPARATOR") or os.pathsep
        return [folder / name for name in listed.split(separator)]
    main, override = (
        [folder / name for name in names if (folder / name).is_file()][:1]
        for names in (DEFAULT_FILES, DEFAULT_OVERRIDES)
    )
    return main and main + override


def _resolve_model(
    source: ComposeSource, files: Sequence[Path], variables: Variables, folder: Path, options: Sequence[str]
) -> dict[str, Any]:
    """Return the project as Compose resolves it, or else as our own loader does.

    Compose also fails for what only the hosts need, such as a password. Its messages may quote secrets, so
    they are never shown. It takes a variable that is not set for empty, and our loader refuses that guess.
    """
    for path in files:
        read_project_file(path)
    by_compose = _run_compose_config(folder, [*options, *(("-p", source.project) if source.project else ())])
    try:
        own = ProjectLoader().resolve_project(files, source.project, variables, source.profiles)
    except ComposeError as e:
        if by_compose is None or isinstance(e, UnsetVariable):
            raise
        return by_compose
    return by_compose or own


def _run_compose_config(folder: Path, options: Sequence[str]) -> dict[str, Any] | None:
    """Return the project by `docker compose config`, or None if that is not installed or fails."""
    try:
        output = subprocess.run(
            ("docker", "compose", *options, "config", "--format", "json"),
            cwd=folder,
            env=os.environ | {"PWD": str(folder)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=True,
            timeout=COMPOSE_SECONDS,
        ).stdout
        # It writes a dollar sign as a Compose file would.
        model = json.loads(output.replace(b"$$", b"$"))
        services = {key: normalize_service(body, folder, key) for key, body in model["services"].items()}
        return {"name": model["name"], "services": services, "networks": model.get("networks") or {}}
    except (OSError, subprocess.SubprocessError, ValueError, LookupError):
        return None
