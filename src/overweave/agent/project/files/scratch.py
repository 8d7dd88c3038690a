"""Lets Compose work on a project's files outside its folder."""

from __future__ import annotations

import contextlib
import os
import shutil
from typing import TYPE_CHECKING

from overweave.agent.model.compose_insides import RESOLVE_WORDS
from overweave.agent.model.placement import SCRATCH_FOLDER
from overweave.agent.model.shipping import (
    FileRow,
    decode_wanted_files,
)
from overweave.agent.project.base.compose_command import choose_compose_command
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import ENVIRONMENT, HostProject, run_program

from .file_actions import choose_actions
from .shipping import apply_actions

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence


@contextlib.contextmanager
def receive_scratch_files(
    rows: Mapping[str, FileRow], scopes: dict[str, str], top: str = SCRATCH_FOLDER
) -> Iterator[None]:
    files = decode_wanted_files(rows)
    shutil.rmtree(top, ignore_errors=True)
    os.mkdir(top, 0o700)
    try:
        apply_actions({}, files, scopes, choose_actions({}, files, scopes))
        yield
    finally:
        shutil.rmtree(top, ignore_errors=True)


def verify_files(
    project: HostProject,
    rows: Mapping[str, FileRow],
    scopes: dict[str, str],
    folder: str,
    services: Sequence[str],
) -> None:
    """Raise `Failure` unless Compose accepts the files, and finds exactly these services in them."""
    with receive_scratch_files(rows, scopes):
        command = (*choose_compose_command(ENVIRONMENT), "config", "--services")
        found = run_program("Compose refuses the project", *command, folder=folder).split()
    if set(found) != set(services):
        raise Failure(f"Compose would run {', '.join(sorted(found))} here, and not {', '.join(services)}")


def resolve_files(
    project: HostProject, rows: Mapping[str, FileRow], scopes: dict[str, str], top: str, folder: str
) -> str:
    """Return the files as Compose resolves them, in JSON. They lie below the new folder ``top`` meanwhile.
    Their services may refer to others that they lack."""
    with receive_scratch_files(rows, scopes, top):
        command = (*choose_compose_command(ENVIRONMENT), *RESOLVE_WORDS, "--no-consistency")
        return run_program("Compose refuses the project", *command, folder=folder)
