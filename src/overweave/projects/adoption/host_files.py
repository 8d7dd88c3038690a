"""Finds the files from which plain Compose has started a project, and fetches those that the user lacks."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from overweave.agent.model.compose_insides import name_label
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import ROOT
from overweave.agent.project.adoption.requests import HostFile, inspect_containers, read_host_files
from overweave.core.errors import FleetError, Refused, UsageError
from overweave.fleet.session import Session
from overweave.inventory.compose.normalize import merge_values
from overweave.inventory.compose.read import DEFAULT_FILES, DEFAULT_OVERRIDES
from overweave.inventory.compose.text import ComposeError, parse_document
from overweave.projects.reading.model import ENV_FILE
from overweave.projects.survey.facts import survey_fleet
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors

ORIGIN_LABEL = "io.overweave.adopted-from"
"""The containers of the release before an adoption have their predecessors' `Origin` in it."""
BESIDE_SUFFIX = ".on-host"
MAX_NAMED_FILES = 200
PRIVATE_MODE = 0o600
ACTIVE_NAME = re.compile(r"(^|/)(\.git|\.envrc$|\.?(fabric|invoke)\.)|^(playbooks|inventory)/|\.py$", re.I)
"""A file with such a name would have a say on this machine, and a host must have none."""


class Origin(NamedTuple):
    """The ``folder`` in which Compose has run, and the paths of the files that it was given."""

    folder: str
    files: Sequence[str]
    env_files: Sequence[str]

    def name_file(self, path: str) -> str:
        """Return the path that a file of the host gets in the user's folder."""
        path = os.path.normpath(path)
        return os.path.relpath(path, self.folder) if is_within(path, self.folder) else os.path.basename(path)

    def list_options(
        self, folder: Path, renamed: Mapping[str, str], read: Collection[str] | None = None
    ) -> list[str]:
        """Return the options with which `up` reads in a ``folder`` what Compose has read; none if it does so
        anyway. ``renamed`` has the files with other names there, and ``read`` those of the present run."""
        files = [renamed.get(path) or self.name_file(path) for path in self.files]
        env_files = [renamed.get(path) or self.name_file(path) for path in self.env_files]
        is_usual = files[0] in DEFAULT_FILES and {*files[1:]} <= {*DEFAULT_OVERRIDES} if files else True
        # A folder stands for its override, too, and a named file does not.
        overrides = {name for name in DEFAULT_OVERRIDES if (folder / name).is_file()}
        if files and (bool(overrides) > bool(files[1:]) or (read and overrides & {*files} - {*read})):
            is_usual = False
        options = (
            [] if is_usual else ["--compose", ":".join(os.path.relpath(folder / name) for name in files)]
        )
        if env_files != [ENV_FILE]:
            options += (word for name in env_files for word in ("--env-file", os.path.relpath(folder / name)))
        return options


@dataclass(frozen=True, repr=False)
class OriginFile:
    """A file of an `Origin`. ``name`` is its path in the user's folder, and containers read it if it
    ``is_mounted``. The first Compose file ``is_main``."""

    path: str
    name: str
    content: bytes
    mode: int
    is_exposed: bool
    is_mounted: bool
    is_main: bool

    def is_at(self, path: Path) -> bool:
        """Return whether a file of this machine has the same content."""
        with contextlib.suppress(OSError):
            return path.stat().st_size == len(self.content) and path.read_bytes() == self.content
        return False


def read_origin(labels: Mapping[str, str]) -> Origin:
    """Return where a container comes from. Compose 1 has written relative paths, or none at all."""
    with contextlib.suppress(KeyError, ValueError, TypeError):
        folder, files, env_files = json.loads(labels[ORIGIN_LABEL])
        return Origin(str(folder), (*map(str, files),), (*map(str, env_files),))
    folder = labels.get(name_label("project.working_dir"), "")
    if not folder.startswith("/"):
        return Origin("", (), ())

    def list_paths(text: str) -> tuple[str, ...]:
        words = text.split(",")
        return tuple(os.path.normpath(os.path.join(folder, word)) for word in words if word not in ("", "-"))

    files = list_paths(labels.get(name_label("project.config_files"), ""))
    env_files = list_paths(labels.get(name_label("project.environment_file"), ""))
    return Origin(folder, files, env_files or (f"{folder}/{ENV_FILE}",))


def read_origin_files(session: Session, host: str, project: str, origin: Origin) -> list[OriginFile]:
    """Return the files that are still there: the Compose files and env files, and those that they name."""
    if not origin.folder or is_within(origin.folder, ROOT):
        return []
    remote = RemoteProject(project)
    with translate_parse_errors("its files of the project can't be read", host=host):
        found = remote.call(session, host, read_host_files, [*origin.files, *origin.env_files])
        named = {
            os.path.normpath(os.path.join(origin.folder, name)): is_mounted
            for path in origin.files
            if path in found
            for name, is_mounted in _list_named_files(found[path]["text"])
        }
        # A file elsewhere stays the host's own. And a container that can write a Compose file could name any.
        inner = [path for path in named if is_within(path, origin.folder) and path not in found]
        found |= remote.call(session, host, read_host_files, inner[:MAX_NAMED_FILES]) if inner else {}
        asked = (path for path in dict.fromkeys((*origin.files, *origin.env_files, *inner)) if path in found)
        return [_make_file(origin, path, found[path], is_mounted=named.get(path, False)) for path in asked]


def _make_file(origin: Origin, path: str, file: HostFile, *, is_mounted: bool) -> OriginFile:
    content, is_main = file["text"].encode(errors="surrogateescape"), path in origin.files[:1]
    return OriginFile(
        path, origin.name_file(path), content, file["mode"] & 0o666, file["is_exposed"], is_mounted, is_main
    )


def _list_named_files(text: str) -> Iterator[tuple[str, bool]]:
    """Yield the env files, secrets and configs of a Compose file, and whether containers mount each."""
    try:
        document = merge_values(None, parse_document(text, Path()))
    except (ComposeError, UnicodeError):
        return
    for service in _list_entries(document, "services"):
        listed = service.get("env_file", [])
        for entry in listed[:MAX_NAMED_FILES] if isinstance(listed, list) else [listed]:
            if isinstance(path := entry.get("path") if isinstance(entry, dict) else entry, str):
                yield path, False
    for entry in (*_list_entries(document, "secrets"), *_list_entries(document, "configs")):
        if isinstance(path := entry.get("file"), str):
            yield path, True


def _list_entries(document: Any, section: str) -> list[dict[str, Any]]:
    entries = document.get(section) if isinstance(document, dict) else None
    return [e for e in entries.values() if isinstance(e, dict)] if isinstance(entries, dict) else []


class Fetched(NamedTuple):
    """A file of a host, and where it is now. It ``is_new`` there, or else was the same already."""

    host: str
    file: OriginFile
    path: Path
    is_new: bool


def fetch_origin_files(session: Session, project: str, folder: Path) -> tuple[list[Fetched], list[str]]:
    """Copy the files from which a project was started into a folder, and overwrite nothing. Return them, and
    the options that select them. Raises `Refused` and `UsageError`."""
    fetched: list[Fetched] = []
    options: list[str] = []
    # A new host may have no Docker yet.
    projects, errors = survey_fleet(session)
    if errors and project not in projects:
        raise FleetError([*errors.values()])
    for host, state in projects.get(project, {}).items():
        targets: dict[str, Sequence[str]] = {container.service: () for container in state.containers}
        found = RemoteProject(project).call(session, host, inspect_containers, targets) if targets else {}
        with translate_parse_errors("its containers can't be read", host=host):
            origins = {read_origin(own["inspected"]["Config"]["Labels"]) for own in found.values()}
        for origin in sorted(origins):
            files = read_origin_files(session, host, project, origin)
            known = {(entry.host, entry.file.path) for entry in fetched}
            fetched += (_write_file(host, file, folder) for file in files if (host, file.path) not in known)
            renamed = {
                entry.file.path: _choose_name(entry, folder) for entry in fetched if entry.host == host
            }
            options = options or (origin.list_options(folder, renamed) if files else [])
    if not fetched:
        raise Refused(
            f"no host has files from which plain Compose has started {project}",
            hint="`docker compose ls` on a host lists its projects and their files; -p takes another name",
        )
    return fetched, options


def _find_own_main_file(file: OriginFile, folder: Path) -> str:
    """Return the user's file that takes the place of a host's first Compose file; "" if there is none."""
    names = DEFAULT_FILES if file.name in DEFAULT_FILES else [file.name]
    return next((name for name in names if file.is_main and (folder / name).is_file()), "")


def _choose_name(fetched: Fetched, folder: Path) -> str:
    return _find_own_main_file(fetched.file, folder) or os.path.relpath(fetched.path, folder)


def _write_file(host: str, file: OriginFile, folder: Path) -> Fetched:
    """Write a file under its name, or else beside the user's own. Only those that containers read keep their
    mode."""
    is_active = bool(ACTIVE_NAME.search(file.name))
    beside = (file.name.replace("/", "_") if is_active else file.name) + BESIDE_SUFFIX
    # Under another of its usual names, a Compose file could outrank the user's.
    usual = [] if is_active else [_find_own_main_file(file, folder) or file.name]
    names = [*usual, beside, *(f"{beside}-{n}" for n in range(2, 100))]
    path = next((p for p in map(folder.joinpath, names) if file.is_at(p) or not os.path.lexists(p)), None)
    if path and file.is_at(path):
        return Fetched(host, file, path, is_new=False)
    try:
        path = path or folder / beside
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, PRIVATE_MODE), "wb") as target:
            target.write(file.content)
        if file.is_mounted:
            path.chmod(file.mode)
    except OSError as e:
        raise UsageError(
            f"{shlex.quote(str(e.filename or path))} can't be written: {e.strerror}",
            hint="run this in a folder of your own",
        ) from e
    return Fetched(host, file, path, is_new=True)
