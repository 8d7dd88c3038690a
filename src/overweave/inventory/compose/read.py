"""Finds the files of a Compose project, and reads its networks and ties."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from overweave.core.compose import AddressUse, ComposeProject, ComposeSource
from overweave.core.wording import split_comma_list

from .host_addresses import find_address_uses
from .host_calls import find_host_calls
from .keys import describe_unknown_keys
from .loader import ProjectLoader, list_default_env_files
from .networks import NetworkReader
from .normalize import NETWORK_KEYS, index_settings
from .placement import group_services
from .text import ComposeError
from .validate import validate_project
from .variables import Variables, find_variable_names, get_variable, read_variables

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
DEFAULT_OVERRIDES = tuple(
    f"{stem}.override.{suffix}" for stem in ("compose", "docker-compose") for suffix in ("yml", "yaml")
)
"""Of each list, Compose takes the first file that exists."""
PROJECT_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*")


class ProjectFiles(NamedTuple):
    """What Compose reads for a project. ``options`` select the same in ``folder``, in a shell without
    variables."""

    folder: Path
    files: list[Path]
    env_files: list[Path]
    profiles: list[str]
    options: list[str]


def read_projects(sources: Iterable[ComposeSource], hosts: Sequence[str]) -> tuple[ComposeProject, ...]:
    """Read the projects, whose networks are to be on these hosts. Raises `ComposeError`."""
    return require_distinct_projects((source, read_project(source, hosts)) for source in sources)


def require_distinct_projects(
    read: Iterable[tuple[ComposeSource, ComposeProject]],
) -> tuple[ComposeProject, ...]:
    """Return each project once. Raises `ComposeError` if two that differ have the same name."""
    projects: dict[str, ComposeProject] = {}
    for source, project in read:
        if projects.setdefault(project.name, project) != project:
            raise ComposeError(
                f"{source.file}: another file is the project {project.name}, too",
                hint="name an override together with its base: --compose BASE:OVERRIDE. For a second "
                "project, "
                "give it a `project:` under `compose:` in the inventory",
            )
    return tuple(projects.values())


def find_project_files(source: ComposeSource, shell: Mapping[str, str] = os.environ) -> ProjectFiles:
    """Choose the files and profiles that `docker compose up` would take in the project's folder."""
    first = Path(os.path.abspath(source.file))
    folder = first if first.is_dir() else first.parent
    usual_env_files = list_default_env_files(folder)
    env_files = list(source.env_files) or [
        folder / name for name in split_comma_list(shell.get("COMPOSE_ENV_FILES", ""))
    ]
    is_disabled = shell.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "t", "true")
    env_files = env_files or ([] if is_disabled else usual_env_files)
    variables = read_variables(env_files, shell)
    defaults = _find_default_files(folder, variables)
    if first == folder and not defaults:
        raise ComposeError(f"{folder} has no {DEFAULT_FILES[0]}", hint="name the Compose file with --compose")
    if first == folder:
        files = [defaults[0], *source.overrides] if source.overrides else defaults
    else:
        files = [first, *source.overrides]
    if env_files == usual_env_files and files[0].parent != folder and not is_disabled:
        env_files = [*list_default_env_files(files[0].parent), *env_files]
    profiles = list(source.profiles) or split_comma_list(get_variable(variables, "COMPOSE_PROFILES") or "")
    env_words = [os.path.relpath(path, folder) for path in env_files] or [os.devnull]
    options = [
        *(
            ("-f", os.path.relpath(path, folder))
            for path in files
            if files != defaults or "COMPOSE_FILE" in shell
        ),
        *(("--env-file", word) for word in env_words if env_files != usual_env_files),
        *(("--profile", profile) for profile in profiles),
    ]
    for _, word in options:
        if not word.isprintable():
            raise ComposeError(f"the name {word!r} has a control character", hint="rename it")
    return ProjectFiles(folder, files, env_files, profiles, [word for option in options for word in option])


def read_project_name(source: ComposeSource) -> str:
    """Return a project's name, and read no more of it than that takes."""
    if source.project:
        return source.project
    found = find_project_files(source)
    return ProjectLoader().derive_name(found.files, read_variables(found.env_files, os.environ))


def list_service_names(source: ComposeSource) -> list[str]:
    """Return the services of a project's files, under all profiles. Raises `ComposeError`."""
    found = find_project_files(source)
    variables = read_variables(found.env_files, os.environ | {"PWD": str(found.folder)})
    model = resolve_whole_project(found, source.project, variables)[0]
    return [*model["services"], *model["inactive"]]


def read_project(source: ComposeSource, hosts: Sequence[str]) -> ComposeProject:
    """Read one project as `docker compose up` in its folder would. Raises `ComposeError`."""
    found = find_project_files(source)
    variables = read_variables(found.env_files, os.environ | {"PWD": str(found.folder)})
    model, loader = resolve_whole_project(found, source.project, variables)
    project = summarize_project(model, found, loader, hosts)
    calls = (f"{call}, so it needs a host of {call.server}" for call in project.host_calls if call.server)
    return replace(project, notes=(*project.notes, *map(_describe_address_use, project.address_uses), *calls))


def _describe_address_use(use: AddressUse) -> str:
    """Return a note that holds for any backend and placement. `up` knows both, and says more."""
    routed = ", and on a routed network only its own host's containers reach the port" * use.is_published
    return f"{use}: hosts have no address on an overlay{routed}; {use.fix}"


def summarize_project(
    model: dict[str, Any], found: ProjectFiles, loader: ProjectLoader, hosts: Sequence[str]
) -> ComposeProject:
    """Return the networks and ties of a resolved project, whose ``notes`` name unknown keys. Raises
    `ComposeError`."""
    files = found.files
    of_shell = tuple(name for name in _list_network_variables(loader) if name in os.environ)
    if not PROJECT_NAME.fullmatch(name := model["name"]):
        hint = "give it a `name:` of lower-case letters, digits, '-' and '_'"
        raise ComposeError(f"{files[0]}: the project has no valid name", hint=hint)
    if not model["services"]:
        hint = "name a Compose file; if all services have a profile, set COMPOSE_PROFILES"
        raise ComposeError(f"{files[0]} has no active service", hint=hint)
    reader = NetworkReader(model, files[0], tuple(hosts))
    networks = reader.read_networks()
    # The project's folder may have another name on the hosts.
    command = shlex.join(("docker", "compose", "-p", name, *found.options, "up", "-d", "--no-deps"))
    groups = group_services(model, command)
    has_builds = any(service.get("build") for service in model["services"].values())
    return ComposeProject(
        name,
        networks,
        tuple(reader.external),
        groups,
        (*describe_unknown_keys(loader.documents.values()), *reader.notes),
        of_shell,
        reader.names,
        has_builds,
        tuple(find_address_uses(model, networks)),
        tuple(find_host_calls(model, found.env_files)),
    )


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


def _list_network_variables(loader: ProjectLoader) -> list[str]:
    """Return the variables on which the project's networks depend."""
    documents = loader.documents.values()
    services = (
        index_settings(body)
        for document in documents
        for body in index_settings(document.get("services")).values()
    )
    parts = [
        *(document.get("networks") for document in documents),
        *(service.get(key) for service in services for key in NETWORK_KEYS),
    ]
    return sorted(find_variable_names(parts) - {"COMPOSE_PROJECT_NAME"})


def resolve_whole_project(
    found: ProjectFiles, name: str, variables: Variables
) -> tuple[dict[str, Any], ProjectLoader]:
    """Return a project with all that its hosts need, and the loader that has read it. Raises
    `ComposeError`."""
    files, loader = [Path(os.path.abspath(path)) for path in found.files], ProjectLoader()
    model = loader.resolve_project(files, name, variables, found.profiles)
    validate_project(model, (loader.documents[path] for path in files))
    return model, loader
