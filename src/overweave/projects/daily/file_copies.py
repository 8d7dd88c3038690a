"""Copies files between this machine and containers, with the rules of `docker cp`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO

from overweave.agent.project.base.frames import ANSWER, CHUNK_BYTES
from overweave.agent.project.containers.copying import receive_container_files, send_container_files
from overweave.core.errors import CommandFailed, UsageError
from overweave.fleet.session import Session
from overweave.projects.survey.remote import RemoteProject

STREAM = "-"
"""In place of a local path: a tar archive on standard input or output."""


def copy_into_containers(
    session: Session,
    containers: Mapping[str, Sequence[str]],
    source: str,
    target: str,
    *,
    follows: bool,
    keeps_owner: bool,
) -> None:
    """Copy a local path into the containers of each host."""
    path = Path(
        os.path.realpath(source) if follows or source.endswith(("/", "/.")) else os.path.abspath(source)
    )
    name = os.path.basename(os.path.abspath(source)) or "root"
    with tempfile.TemporaryFile() as archive:
        if source == STREAM:
            shutil.copyfileobj(sys.stdin.buffer, archive)
        else:
            try:
                with tarfile.open(fileobj=archive, mode="w") as packer:
                    packer.add(path, name)
            except OSError as e:
                raise UsageError(f"{e.filename} can't be read: {e.strerror}", hint="check the path") from e
        # As for `docker cp`, a path that ends in a dot stands for a folder's content.
        packed = STREAM if source == STREAM else f"{name}/." if os.path.basename(source) == "." else name
        for host, names in containers.items():
            options = ["--archive"] * keeps_owner
            with RemoteProject("").open(
                session, host, receive_container_files, list(names), packed, target, options
            ) as request:
                request.send_streams([_read_chunks(archive)], source)
                request.expect(ANSWER)


def _read_chunks(file: IO[bytes]) -> Iterator[bytes]:
    file.seek(0)
    yield from iter(lambda: file.read(CHUNK_BYTES), b"")


def copy_out_of_container(
    session: Session, host: str, container: str, source: str, target: str, *, follows: bool
) -> None:
    """Copy a container's path to a local one."""
    options = ["--follow-link"] * follows
    with (
        RemoteProject("").open(session, host, send_container_files, container, source, options) as request,
        tempfile.TemporaryFile() as archive,
    ):
        (sys.stdout.buffer if target == STREAM else archive).writelines(request.read_chunks())
        request.expect(ANSWER)
        if target != STREAM:
            archive.seek(0)
            try:
                _unpack_archive(
                    archive,
                    target,
                    is_content=(os.path.basename(source) in ("", ".") and source.endswith("."))
                    or source == "/",
                )
            except OSError as e:
                raise UsageError(f"{target} can't be written: {e.strerror}", hint="check the path") from e


def _unpack_archive(archive: IO[bytes], target: str, *, is_content: bool) -> None:
    """Unpack into a new folder first, where a container's links can redirect nothing."""
    is_folder = os.path.isdir(target)
    with tempfile.TemporaryDirectory(
        dir=target if is_folder else os.path.dirname(os.path.abspath(target))
    ) as work:
        ran = subprocess.run(
            ("tar", "-xof", "-", "-C", work), stdin=archive, capture_output=True, text=True, check=False
        )
        if ran.returncode:
            raise CommandFailed("tar", ran.returncode, ran.stderr)
        if is_content or is_folder:
            os.makedirs(target, exist_ok=True)
            _merge_folder(Path(work), Path(target))
        else:
            _move_entry(next(Path(work).iterdir()), Path(target))


def _merge_folder(source: Path, target: Path) -> None:
    for entry in source.iterdir():
        _move_entry(entry, target / entry.name)


def _move_entry(source: Path, target: Path) -> None:
    if all(path.is_dir() and not path.is_symlink() for path in (source, target)):
        _merge_folder(source, target)
    else:
        os.replace(source, target)
