"""The files in which the agent of a routed network keeps its state until the next boot.

Any program can fill /run. So a write that fails is reported and repeated, and never raises.
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading

from .errors import RUN_FOLDER, clear_error, report_error

_lock = threading.RLock()
_unsaved: dict[str, str] = {}


def read_run_file(path: str) -> str:
    """Return the text last saved for a state file in /run, from memory if the write failed; "" if there is
    none."""
    if (text := _unsaved.get(path)) is not None:
        return text
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def save_run_file(path: str, text: str) -> None:
    """Replace one of the agent's state files in /run. On failure, report it and keep the text for a retry. Do
    nothing if the agent's folder is missing."""
    if not os.path.isdir(RUN_FOLDER):
        return
    with _lock:
        try:
            _replace_atomically(path, text)
        except OSError as e:
            _unsaved[path] = text
            with contextlib.suppress(OSError):
                _overwrite_in_place(path, text)
            reason = "/run is full" if e.errno == errno.ENOSPC else e.strerror
            report_error("files", f"the agent can't write to {RUN_FOLDER}: {reason}")
        else:
            if _unsaved.pop(path, None) is not None and not _unsaved:
                clear_error("files")


def retry_saves() -> None:
    """Write the files again that could not be written."""
    with _lock:
        for path, text in list(_unsaved.items()):
            save_run_file(path, text)


def _replace_atomically(path: str, text: str) -> None:
    temporary_path = f"{path}.new"
    try:
        with open(temporary_path, "w") as file:
            file.write(text)
        os.replace(temporary_path, path)
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(temporary_path)
        raise


def _overwrite_in_place(path: str, text: str) -> None:
    """Overwrite a file within the space that it already has. If that is too little, the file keeps its old
    text."""
    data = text.encode()
    with open(path, "r+b", buffering=0) as file:
        os.posix_fallocate(file.fileno(), 0, len(data) or 1)
        file.write(data)
        file.truncate()
