"""The log of a run on the operator's machine: every command and its answer, without secrets."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import sys
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

from invoke.exceptions import Exit

from overweave import __version__
from overweave.core.errors import OverweaveError, UsageError
from overweave.core.files import state_folder
from overweave.core.printable import escaped
from overweave.core.protocols import Progress, Record

KEPT = 50
"""How many logs are kept."""
OUTPUT_LIMIT = 64 << 10
"""The most characters that the log has of a command, and of its output."""
NAME = re.compile(r"\d{8}T\d{6}\.\d{3}Z-[\w.-]+-\d+\.log")


def folder() -> Path:
    """The folder of the logs. Raises `OSError` if there is no home folder."""
    return state_folder() / "runs"


class RunLog:
    """Creates its file at the first line, and begins it with ``head``. Threads may write at the same time. If
    the log can't be written, the run continues, and ``warn`` is called once."""

    def __init__(self, task: str, head: str, warn: Callable[[str], None]) -> None:
        self._task = re.sub(r"[^\w.-]+", "_", task, flags=re.ASCII) or "run"
        self._warn = warn
        self._lock = threading.RLock()
        self._started = time.monotonic()
        self._file: int | None = None
        self.path: Path | None = None
        try:
            self._open()
        except OSError as e:
            self._give_up(e)
        self._write(head)

    def __call__(self, record: Record) -> None:
        seconds = f", {record.seconds:.3f} s" if record.seconds else ""
        output = _bounded(record.output.rstrip("\n"))
        self._entry(record.host, f"{_bounded(record.what)}\n  = {record.outcome}{seconds}", output)

    def note(self, host: str, text: str) -> None:
        """Log what the user sees, and whatever else is worth a line."""
        self._entry(host, f"# {_bounded(text)}", "")

    def close(self) -> None:
        with self._lock:
            if self._file is not None:
                os.close(self._file)
                self._file = None

    def _entry(self, host: str, text: str, output: str) -> None:
        body = "".join(f"\n  | {line}" for line in output.split("\n")) if output else ""
        passed = time.monotonic() - self._started
        self._write(f"{passed:8.3f} s  {host or '-'}  {text}{body}")

    def _write(self, text: str) -> None:
        data = f"{escaped(text)}\n".encode()
        with self._lock:
            try:
                # Written at once, because the log matters most if the run is killed.
                while data and self._file is not None:
                    data = data[os.write(self._file, data) :]
            except OSError as e:
                self._give_up(e)

    def _open(self) -> None:
        logs = folder()
        logs.mkdir(parents=True, exist_ok=True, mode=0o700)
        logs.chmod(0o700)
        _forget_old(logs)
        began = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%f")[:-3]
        path = logs / f"{began}Z-{self._task}-{os.getpid()}.log"
        self._file = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600)
        self.path = path

    def _give_up(self, error: OSError) -> None:
        self.close()
        self._warn(f"warning: no log of this run can be written: {error}")


def _forget_old(logs: Path) -> None:
    """Remove old logs to make room for one more."""
    ours = sorted(path.name for path in logs.iterdir() if NAME.fullmatch(path.name))
    for name in ours[: -(KEPT - 1)]:
        (logs / name).unlink(missing_ok=True)


def _bounded(text: str) -> str:
    if len(text) <= OUTPUT_LIMIT:
        return text
    return f"{text[:OUTPUT_LIMIT]}\n… {len(text[OUTPUT_LIMIT:].encode(errors='replace'))} bytes more"


@contextlib.contextmanager
def logged(task: str, warn: Progress) -> Iterator[RunLog]:
    """Records how the run ended. An error, unless of the command line, gets a note with the log's path."""
    head = f"overweave {__version__}, in {os.getcwd()}: {shlex.join(sys.argv)}"
    log = RunLog(task, head, lambda what: warn("", what))
    try:
        yield log
    except BaseException as e:
        ended = f"exit code {e.code}" if isinstance(e, Exit) else "" if str(e) else "interrupted"
        log.note("", f"ended by {type(e).__name__}: {ended or e}")
        code = e.code if isinstance(e, Exit) else e.exit_code if isinstance(e, OverweaveError) else 1
        if log.path and code not in (0, UsageError.exit_code):
            e.add_note(f"log: {log.path}")
        raise
    finally:
        log.close()
