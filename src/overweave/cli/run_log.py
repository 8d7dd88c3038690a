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
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from pathlib import Path

from invoke.exceptions import Exit

from overweave import __version__
from overweave.core.errors import OverweaveError, UsageError
from overweave.core.files import state_folder
from overweave.core.printable import escaped
from overweave.core.protocols import STEP_DONE, Progress, Record

OUTPUT_LIMIT = 64 << 10
"""The most characters that the log has of a command, and of its output."""
SIZE_LIMIT = 64 << 20
"""A log of more bytes loses its middle."""
NAME = re.compile(r"(?P<began>\d{8}T\d{6})\.\d{3}Z-(?P<task>[\w.-]+)-\d+(?P<kind>(\.[a-z]+)?\.log)")
REPEAT = timedelta(hours=1)
"""For so long after a task has failed, its further failures are `Kind.REPEATED`."""


class Kind(StrEnum):
    """How the name of a log ends. `OPEN`: the run goes on, was killed, or is of an earlier version."""

    CHANGED = ".changed.log"
    FAILED = ".failed.log"
    REPEATED = ".repeated.log"
    ROUTINE = ".ok.log"
    OPEN = ".log"


KEPT = {
    Kind.CHANGED: (200, 512 << 20),
    Kind.FAILED: (200, 256 << 20),
    Kind.REPEATED: (100, 128 << 20),
    Kind.ROUTINE: (50, 128 << 20),
    Kind.OPEN: (100, 256 << 20),
}
"""The most logs of each kind, and their most bytes. A log only ever pushes out older ones of its own kind."""


def folder() -> Path:
    """The folder of the logs. Raises `OSError` if there is no home folder."""
    return state_folder() / "runs"


class RunLog:
    """Creates its file at the first line, and begins it with ``head``. Threads may write at the same time. If
    the log can't be written, the run continues, and ``warn`` is called once. If the run ``may_change`` hosts,
    its first step makes the log `Kind.CHANGED`."""

    def __init__(
        self, task: str, head: str, warn: Callable[[str], None], *, may_change: bool = False
    ) -> None:
        self._task = re.sub(r"[^\w.-]+", "_", task, flags=re.ASCII) or "run"
        self._warn = warn
        self._may_change = may_change
        self._kind = Kind.OPEN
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
        if self._may_change and record.outcome == STEP_DONE:
            self._file_as(Kind.CHANGED)

    def note(self, host: str, text: str) -> None:
        """Log what the user sees, and whatever else is worth a line."""
        self._entry(host, f"# {_bounded(text)}", "")

    def end(self, *, failed: bool) -> None:
        self._file_as(Kind.FAILED if failed else Kind.ROUTINE)
        self.close()

    def close(self) -> None:
        with self._lock:
            if self._file is not None:
                os.close(self._file)
                self._file = None

    def _file_as(self, kind: Kind) -> None:
        """Give the log its kind, unless it has one. If that fails, it stays where it is."""
        with self._lock, contextlib.suppress(OSError):
            if self.path is None or self._kind is not Kind.OPEN:
                return
            if kind is Kind.FAILED and _failed_lately(self.path.parent, self._task):
                kind = Kind.REPEATED
            self._kind = kind
            self.path = self.path.rename(self.path.with_suffix(kind))
            _forget_old(self.path, kind)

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
                if self._file is not None and os.fstat(self._file).st_size > SIZE_LIMIT:
                    _cut_middle(self._file)
            except OSError as e:
                self._give_up(e)

    def _open(self) -> None:
        logs = folder()
        logs.mkdir(parents=True, exist_ok=True, mode=0o700)
        logs.chmod(0o700)
        began = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%f")[:-3]
        path = logs / f"{began}Z-{self._task}-{os.getpid()}.log"
        self._file = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600)
        self.path = path
        _forget_old(path, Kind.OPEN)

    def _give_up(self, error: OSError) -> None:
        self.close()
        self._warn(f"warning: no log of this run can be written: {error}")


def _logs(logs: Path, kind: Kind) -> list[re.Match[str]]:
    """The names of the logs of a kind, the newest first."""
    names = map(NAME.fullmatch, sorted(os.listdir(logs), reverse=True))
    return [name for name in names if name and name["kind"] == kind]


def _failed_lately(logs: Path, task: str) -> bool:
    since = (datetime.now(UTC) - REPEAT).strftime("%Y%m%dT%H%M%S")
    return any(name["task"] == task and name["began"] > since for name in _logs(logs, Kind.FAILED))


def _forget_old(own: Path, kind: Kind) -> None:
    """Remove the oldest logs of a kind that has too many, but never this run's ``own``."""
    most, room = KEPT[kind]
    others = (own.with_name(name[0]) for name in _logs(own.parent, kind) if name[0] != own.name)
    for number, path in enumerate((own, *others)):
        # Another run may remove or rename it just now.
        with contextlib.suppress(FileNotFoundError):
            room -= path.lstat().st_size
            if number and (number >= most or room < 0):
                path.unlink()


def _cut_middle(file: int) -> None:
    """Keep the first and the last quarter: how a run began, and how it ended."""
    quarter = SIZE_LIMIT // 4
    last = os.pread(file, quarter, os.fstat(file).st_size - quarter).partition(b"\n")[2]
    os.ftruncate(file, os.pread(file, quarter, 0).rfind(b"\n") + 1)
    os.write(file, "… the middle of this log was removed, because it grew too large\n".encode() + last)


def _bounded(text: str) -> str:
    if len(text) <= OUTPUT_LIMIT:
        return text
    return f"{text[:OUTPUT_LIMIT]}\n… {len(text[OUTPUT_LIMIT:].encode(errors='replace'))} bytes more"


@contextlib.contextmanager
def logged(task: str, warn: Progress, *, may_change: bool = False) -> Iterator[RunLog]:
    """Records how the run ended. An error, unless of the command line, gets a note with the log's path."""
    head = f"overweave {__version__}, in {os.getcwd()}: {shlex.join(sys.argv)}"
    log = RunLog(task, head, lambda what: warn("", what), may_change=may_change)
    try:
        yield log
    except BaseException as e:
        ended = f"exit code {e.code}" if isinstance(e, Exit) else "" if str(e) else "interrupted"
        log.note("", f"ended by {type(e).__name__}: {ended or e}")
        code = e.code if isinstance(e, Exit) else e.exit_code if isinstance(e, OverweaveError) else 1
        failed = code not in (0, UsageError.exit_code)
        log.end(failed=failed)
        if log.path and failed:
            e.add_note(f"log: {log.path}")
        raise
    log.end(failed=False)
