"""Resolves a project's files as `docker compose config` does, so that this machine needs no Compose."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .normalize import (
    NETWORK_KEYS,
    PLACEMENT_KEYS,
    REMOTE_PATH,
    SHIPPING_KEYS,
    index_settings,
    interpolate_values,
    merge_values,
    normalize_resource,
    normalize_service,
    require_list,
    require_mapping,
    require_resolved,
)
from .text import (
    ComposeError,
    LimitExceeded,
    ProjectBudget,
    Replacement,
    get_location,
    read_document,
)
from .variables import (
    IS_COMPLETE,
    Variables,
    find_variable_names,
    get_variable,
    read_variables,
    weigh_env_file,
)

MAX_FILES, MAX_DEPTH = 1000, 50
"""How many files a project may load, and how deeply `include` and `extends` may nest."""
WORKLOADS = ("services", "jobs")
SECTIONS = ("networks", "volumes", "secrets", "configs")


def list_default_env_files(folder: Path) -> list[Path]:
    return [path for path in (folder / ".env",) if path.is_file()]


@dataclass(frozen=True)
class Definition:
    """What one file says of a service, with the variables replaced.

    ``variables`` are those from which its ``environment`` gets values. ``written`` is the body before they
    were replaced, and ``env_files`` are those of the included projects that it is in.
    """

    body: dict[str, Any]
    variables: frozenset[str]
    written: dict[str, Any]
    env_files: tuple[Path, ...]


class ProjectLoader:
    """Merges the files of one project, with those that they include and extend.

    Afterwards, ``documents`` has all files that it read, and ``env_files`` those of included projects. It
    would also have read the ``missing_env_files``.
    """

    def __init__(self) -> None:
        self.documents: dict[Path, dict[str, Any]] = {}
        self.env_files: list[Path] = []
        self.missing_env_files: list[Path] = []
        self._loaded_count = 0
        self._outer_env_files: tuple[Path, ...] = ()
        # A value counts once as its aliases repeat it, and apart from that as the project uses it.
        self._written, self._used = ProjectBudget(), ProjectBudget()

    def resolve_project(
        self, files: Sequence[Path], name: str, variables: Variables, profiles: Sequence[str]
    ) -> dict[str, Any]:
        """Return the project's name and sections. ``services`` has the active ones, and ``inactive`` the
        others. ``jobs`` has all, and ``scheduled`` names the active ones with a schedule. Raises
        `ComposeError`."""
        name = name or self.derive_name(files, variables)
        model = self._load_files(files, files[0].parent, {**variables, "COMPOSE_PROJECT_NAME": name}, 0)
        active = {
            word.strip()
            for word in profiles or (get_variable(variables, "COMPOSE_PROFILES") or "").split(",")
        }

        def is_active(key: str, body: dict[str, Any]) -> bool:
            require_resolved(body.get("profiles"))
            needed = set(map(str, require_list(body.get("profiles"), f"{files[0]}: {key}: profiles")))
            return not needed or "*" in active or bool(needed & active)

        model["scheduled"] = [
            key
            for key, job in model.get("jobs", {}).items()
            if index_settings(job.get("triggers")).get("schedule") and is_active(key, job)
        ]
        services = {}
        for key, service in model.get("services", {}).items():
            if is_active(key, service):
                has_choice = any(service.get(choice) for choice in ("networks", "network_mode", "provider"))
                services[key] = service if has_choice else service | {"networks": {"default": None}}
        networks = {"default": {}} | model.get("networks", {})
        for service in services.values():
            require_resolved(
                [*map(service.get, NETWORK_KEYS), *map(networks.get, service.get("networks") or ())]
            )
        self._count_env_files(model.get("services", {}), variables)
        inactive = {key: body for key, body in model.get("services", {}).items() if key not in services}
        return model | {"name": name, "services": services, "inactive": inactive, "networks": networks}

    def _count_env_files(self, services: dict[str, Any], variables: Variables) -> None:
        """Count each env file for each service that has it: Compose copies it into all of them."""
        uses = Counter(path for service in services.values() for path in service.get("env_file") or ())
        for path, count in uses.items():
            if isinstance(path, Path):
                self._used.spend_at(path, count * weigh_env_file(path, variables))

    def derive_name(self, files: Sequence[Path], variables: Variables) -> str:
        """Return $COMPOSE_PROJECT_NAME, the last `name:` of the files, or that of the first one's folder."""
        if given := get_variable(variables, "COMPOSE_PROJECT_NAME"):
            return given
        written = next(filter(None, (self._read(path).get("name") for path in reversed(files))), "")
        name = str(interpolate_values(written, variables, self._used)) or files[0].parent.name
        return re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-")

    def _read(self, path: Path) -> dict[str, Any]:
        if path not in self.documents:
            self.documents[path] = read_document(path, self._written)
        return self.documents[path]

    def _load_files(
        self, files: Sequence[Path], folder: Path, variables: Variables, depth: int
    ) -> dict[str, Any]:
        """Merge the sections of files whose relative paths begin at ``folder``."""
        self._loaded_count += len(files)
        if depth > MAX_DEPTH or self._loaded_count > MAX_FILES:
            raise LimitExceeded(f"{files[0]} includes itself, or the project has more than {MAX_FILES} files")
        model: dict[str, Any] = {}
        for path in files:
            document = self._read(path)
            # Compose also replaces the variables in what we don't use.
            unused = [
                value for key, value in document.items() if key not in ("include", *WORKLOADS, *SECTIONS)
            ]
            interpolate_values(unused, variables, self._used, strict=False)
            for entry in interpolate_values(
                require_list(document.get("include"), f"{path}: include"), variables, self._used
            ):
                model = merge_values(model, self._load_included(entry, folder, variables, depth))
            workloads = {key: self._load_workloads(path, key, folder, variables) for key in WORKLOADS}
            sections = {
                key: _normalize_section(
                    interpolate_values(
                        document.get(key), variables, self._used, strict=IS_COMPLETE in variables
                    ),
                    f"{path}: {key}",
                    folder,
                )
                for key in SECTIONS
            }
            model = merge_values(model, workloads | sections)
        return model

    def _load_included(self, entry: Any, folder: Path, variables: Variables, depth: int) -> dict[str, Any]:
        """Load an entry of `include`, which has its own folder and its own env files."""
        settings = entry if isinstance(entry, dict) else {"path": entry}
        if not (files := _resolve_paths(settings.get("path"), folder)):
            raise ComposeError(f"{folder}: an entry of `include:` has no `path:`")
        own_folder, *_ = *_resolve_paths(settings.get("project_directory"), folder), files[0].parent
        env_files = _resolve_paths(settings.get("env_file"), folder) or list_default_env_files(own_folder)
        self.env_files += env_files
        self.missing_env_files += [] if env_files else [own_folder / ".env"]
        outer, self._outer_env_files = self._outer_env_files, (*self._outer_env_files, *env_files)
        model = self._load_files(
            files, own_folder, read_variables(env_files, variables, self._used), depth + 1
        )
        self._outer_env_files = outer
        return model

    def _load_workloads(self, path: Path, section: str, folder: Path, variables: Variables) -> Any:
        """Return the services or the jobs of a file."""
        if (written := self._read(path).get(section)) == Replacement(None) and section == "jobs":
            return written
        names = require_mapping(written, f"{path}: {section}")
        return {name: self._load_service(path, section, name, folder, variables, 0) for name in names}

    def _load_service(
        self, path: Path, section: str, name: str, folder: Path, variables: Variables, depth: int
    ) -> Any:
        """Return a service or a job of a file, merged into the one that it extends."""
        what, services = f"{path}: service {name}", require_mapping(self._read(path).get(section), str(path))
        if name not in services or depth > MAX_DEPTH:
            raise ComposeError(f"{get_location(name, path)}: service {name} is missing, or extends itself")
        if (written := services[name]) == Replacement(None):
            return written
        body = require_mapping(written.value if isinstance(written, Replacement) else written, what)
        resolved = interpolate_values(body, variables, self._used, strict=IS_COMPLETE in variables)
        kept = {key: resolved[key] for key in (*NETWORK_KEYS, *PLACEMENT_KEYS, *SHIPPING_KEYS) if key in body}
        if (replicas := index_settings(resolved.get("deploy")).get("replicas")) is not None:
            kept["scale"] = replicas
        service = normalize_service(kept, folder, what)
        passed = (key for key, value in index_settings(body.get("environment")).items() if value is None)
        names = frozenset((*passed, *find_variable_names(body.get("environment"))))
        service["definitions"] = [Definition(resolved, names, body, self._outer_env_files)]
        if extends := service.pop("extends", None):
            require_resolved(extends)
            extends = {"service": extends} if isinstance(extends, str) else require_mapping(extends, what)
            for other in _resolve_paths(extends.get("file"), folder):
                path, folder = other, other.parent
            if not isinstance(base_name := extends.get("service"), str):
                raise ComposeError(f"{what}: `extends:` names no `service:`")
            base = self._load_service(path, section, base_name, folder, variables, depth + 1)
            service = merge_values(merge_values(None, base), service)
        return Replacement(service) if isinstance(written, Replacement) else service


def _normalize_section(section: Any, what: str, folder: Path) -> Any:
    """Normalise each entry of a section such as `networks:`, and keep the tags that replace earlier
    values."""

    def normalize_entry(entry: Any, what: str) -> Any:
        if isinstance(entry, Replacement):
            return Replacement(entry.value and normalize_entry(entry.value, what))
        return normalize_resource(require_mapping(entry, what), folder, what)

    if isinstance(section, Replacement):
        return Replacement(_normalize_section(section.value, what, folder))
    return {
        key: normalize_entry(entry, f"{what}: {key}") for key, entry in require_mapping(section, what).items()
    }


def _resolve_paths(value: Any, folder: Path) -> list[Path]:
    """Return the paths of a value that is one path, a list of them, or None."""
    texts = value if isinstance(value, list) else [value] if value else []
    for text in texts:
        if REMOTE_PATH.match(str(text)):
            hint = "copy it into the project, and name the copy"
            raise ComposeError(f"{get_location(text, folder)}: this file is on another machine", hint=hint)
    return [Path(os.path.normpath(folder / str(text))) for text in texts]
