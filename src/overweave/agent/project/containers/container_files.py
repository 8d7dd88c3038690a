"""Reads small files of a container, whether it runs or not. Their paths are under the container's control."""

from __future__ import annotations

import contextlib
import http.client
import os
import stat
import tarfile
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from overweave.agent.linux.files import open_handle
from overweave.agent.runtime.engine import EngineConnection, EngineError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

MAX_BYTES = 4 << 20
MAX_ENTRIES = 1000
MAX_DEPTH = 20
ARCHIVE_SECONDS = 10


class Unreadable(Exception):
    """Something that may have a secret can't be read. The argument says why."""


def read_container_files(container: Any, paths: Sequence[str]) -> list[str]:
    """Return the texts of the files at and below these paths that an inspected container was given after its
    image. Raises `Unreadable`."""
    pid = container["State"]["Pid"]
    layer = ((container.get("GraphDriver") or {}).get("Data") or {}).get("UpperDir")
    # Only its process still has a mounted file that has since been replaced. The engine is asked last,
    # because it locks the container and mounts its volumes, which may hang.
    for root in filter(None, (pid and f"/proc/{pid}/root", layer)):
        with contextlib.suppress(OSError), open_handle(root, os.O_DIRECTORY) as top:
            return _decode_files(file for path in paths for file in _walk_path(top, path.split("/")))
    if lost := [m["Source"] for m in container["Mounts"] or () if _would_be_created(m)]:
        raise Unreadable(f"{lost[0]} is missing")
    try:
        return _decode_files(file for path in paths for file in _fetch_files(container["Id"], path))
    except (OSError, EngineError, http.client.HTTPException, tarfile.TarError) as e:
        raise Unreadable(f"Docker does not hand out its files: {e}") from e


def _would_be_created(mount: Any) -> bool:
    return mount["Type"] == "bind" and not os.path.exists(mount["Source"])


def _walk_path(descriptor: int, names: Sequence[str], depth: int = 0) -> Iterator[bytes]:
    """Yield the content of each entry at and below a path. No link is followed: it would lead to the host."""
    names = [name for name in names if name not in ("", ".", "..")]
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISREG(mode) and not names:
        with open(f"/proc/self/fd/{descriptor}", "rb") as file:
            yield file.read(MAX_BYTES + 1)
        return
    yield b""
    if stat.S_ISDIR(mode) and depth < MAX_DEPTH:
        for name in names[:1] or os.listdir(f"/proc/self/fd/{descriptor}"):
            with contextlib.suppress(FileNotFoundError), open_handle(name, os.O_NOFOLLOW, descriptor) as sub:
                yield from _walk_path(sub, names[1:], depth + 1)


def _fetch_files(container_id: str, path: str) -> Iterator[bytes]:
    """Yield the content of each entry in the engine's archive of a path."""
    with contextlib.closing(EngineConnection(ARCHIVE_SECONDS)) as engine:
        response = engine.send_request("GET", f"/containers/{container_id}/archive?path={quote(path)}")
        if response.status == 404:
            return
        if response.status != 200:
            raise EngineError(f"it answers {response.status}")
        with tarfile.open(fileobj=response, mode="r|") as archive:
            for member in archive:
                file = archive.extractfile(member) if member.isfile() else None
                yield file.read(MAX_BYTES + 1) if file else b""


def _decode_files(contents: Iterable[bytes]) -> list[str]:
    texts = []
    size = 0
    for content in contents:
        size += len(content)
        texts.append(content.decode(errors="replace"))
        if size > MAX_BYTES or len(texts) > MAX_ENTRIES:
            raise Unreadable(f"they have more than {MAX_BYTES >> 20} MB or {MAX_ENTRIES} files")
    return [text for text in texts if text]
