"""Finds the secrets that a container was given, by asking the container and Compose for their values."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import posixpath
import re
import tempfile
from typing import Any

from overweave.agent.model.compose_insides import RESOLVE_WORDS
from overweave.agent.model.placement import ROOT
from overweave.agent.model.secret_values import pick_container_secrets
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.state import get_label

from .container_files import Unreadable, read_container_files

MAX_FILE_BYTES = 1 << 20
SECRETS_FOLDER = "/run/secrets/"
ASSIGNED_NAME = re.compile(r"^[ \t]*(?:export[ \t]+)?([\w.\[\]-]+)[ \t]*[=:]", re.MULTILINE)
"""It also finds some words inside values. Compose has no value for those."""


def collect_secrets(container: Any) -> set[str]:
    """Return the secrets of an inspected container. Raises `Unreadable`.

    Its own files have those of its release, which may be an earlier one. The project's variables have those
    that it has deleted, or has got inside another text.
    """
    config = container["Config"]
    folder = get_label(config, "project.working_dir")
    variables = resolve_variables(folder)
    declared = _find_declared_secrets(folder, get_label(config, "service"))
    elsewhere = [target for target in declared if not target.startswith(SECRETS_FOLDER)]
    contents = read_container_files(container, [SECRETS_FOLDER, *elsewhere])
    contents += (variables.get(name, "") for name in declared.values())
    for mount in container["Mounts"] or ():
        content = _read_small_file(mount["Source"]).strip()
        is_declared = mount["Destination"].startswith(SECRETS_FOLDER) or mount["Destination"] in declared
        # Any other file of several lines is a configuration.
        if is_declared or "\n" not in content:
            contents.append(content)
    return pick_container_secrets(config, variables, contents)


def resolve_variables(folder: str) -> dict[str, str]:
    """Return the variables of a project's .env as Compose reads them. Raises `Unreadable`."""
    return _ask_for_variables(folder, _read_small_file(f"{folder}/.env")) if folder else {}


@functools.lru_cache(maxsize=16)
def _ask_for_variables(folder: str, text: str) -> dict[str, str]:
    # `config --environment` is newer than the oldest Compose that we accept, and ambiguous for several lines.
    names = sorted({name for name in ASSIGNED_NAME.findall(text) if not name.startswith("COMPOSE_")})
    if not names:
        return {}
    project = {"name": "variables", "services": {"all": {"image": "none", "environment": names}}}
    with tempfile.NamedTemporaryFile("w", encoding="ascii", prefix="overweave-", suffix=".yaml") as file:
        json.dump(project, file)
        file.flush()
        try:
            model = _resolve_project(folder, f"--file={file.name}", f"--env-file={folder}/.env")
        except (Failure, OSError, ValueError) as e:
            raise Unreadable(f"Compose can't read {folder}/.env") from e
    values = model["services"]["all"].get("environment") or {}
    return {name: value.replace("$$", "$") for name, value in values.items() if value}


def _find_declared_secrets(folder: str, service: str) -> dict[str, str]:
    """Return the path of each of a service's secrets in its containers, with its variable if it has one."""
    if not os.path.isfile(f"{folder}/.env"):
        return {}
    # The files may be those of a release that Compose refuses, or that lacks the service.
    with contextlib.suppress(Failure, OSError, ValueError, KeyError):
        model = _resolve_project(folder)
        return {
            posixpath.join(SECRETS_FOLDER, entry.get("target") or entry["source"]): str(
                model["secrets"][entry["source"]].get("environment") or ""
            )
            for entry in model["services"][service].get("secrets") or ()
        }
    return {}


def _resolve_project(folder: str, *options: str) -> Any:
    """Return a project as Compose resolves it. Each dollar in it is doubled."""
    words = (*options, *RESOLVE_WORDS)
    if folder.startswith(f"{ROOT}/"):
        project = HostProject(os.path.relpath(folder, ROOT).split("/")[0])
        if project.record["folder"] == folder:
            return json.loads(project.run_compose("Compose refuses the project", *words))
    return json.loads(run_program("Compose refuses the project", "docker", "compose", *words, folder=folder))


def _read_small_file(path: str) -> str:
    """Return the text of a small regular file; "" for anything else."""
    with contextlib.suppress(OSError):
        if os.path.isfile(path) and 0 < os.path.getsize(path) <= MAX_FILE_BYTES:
            with open(path, encoding="utf-8-sig", errors="replace") as file:
                return file.read(MAX_FILE_BYTES)
    return ""
