"""Files on this machine, written so that nobody ever reads half of one."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path


def write_atomically(path: Path, content: str | bytes, mode: int = 0o644) -> None:
    """Replace a file in one step. Readers see either the old content or the new one, even after a crash."""
    path.parent.mkdir(parents=True, exist_ok=True)
    fresh = _temporary(path)
    try:
        data = content.encode() if isinstance(content, str) else content
        with open(fresh, "wb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        fresh.rename(path)
    finally:
        fresh.unlink(missing_ok=True)


def try_out(path: Path) -> None:
    """Raise the `OSError` that `write_atomically` would raise in an existing folder. Leaves no file."""
    fresh = _temporary(path)
    fresh.touch()
    fresh.unlink()


def _temporary(path: Path) -> Path:
    return path.with_name(f".{path.name}.{os.getpid()}")


def state_folder(environment: Mapping[str, str] = os.environ) -> Path:
    """By the XDG base directory specification. Raises `OSError` if there is no home folder."""
    state_home = environment.get("XDG_STATE_HOME", "")
    try:
        # The specification says to ignore relative paths.
        base = Path(state_home) if state_home.startswith("/") else Path.home() / ".local" / "state"
    except RuntimeError as e:
        raise OSError(str(e)) from e
    return base / "overweave"
