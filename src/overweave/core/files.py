"""Files on this machine, written so that nobody ever reads half of one."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path


def write_atomically(path: Path, content: str | bytes, mode: int = 0o644) -> None:
    """Replace a file in one step. Readers see either the old content or the new one, even after a crash."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = _make_temporary_path(path)
    try:
        data = content.encode() if isinstance(content, str) else content
        with open(temporary, "wb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        temporary.rename(path)
    finally:
        temporary.unlink(missing_ok=True)


def check_file_writable(path: Path) -> None:
    """Raise `OSError` unless a temporary file can be created beside ``path``, as `write_atomically` needs.
    The folder must exist; no file is left behind."""
    temporary = _make_temporary_path(path)
    temporary.touch()
    temporary.unlink()


def _make_temporary_path(path: Path) -> Path:
    return path.with_name(f".{path.name}.{os.getpid()}")


def get_state_folder(environment: Mapping[str, str] = os.environ) -> Path:
    """Return Overweave's XDG state folder on this machine. Raises `OSError` if there is no home folder."""
    state_home = environment.get("XDG_STATE_HOME", "")
    try:
        # The specification says to ignore relative paths.
        base = Path(state_home) if state_home.startswith("/") else Path.home() / ".local" / "state"
    except RuntimeError as e:
        raise OSError(str(e)) from e
    return base / "overweave"
