"""The log of a run on the operator's machine: every command and its answer, without secrets."""

from __future__ import annotations

import contextlib
import os
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from itertools import groupby
from pathlib import Path

from invoke.exceptions import Exit

from overweave import __version__
from overweave.core.errors import OverweaveError, UsageError
from overweave.core.files import get_state_folder
from overweave.core.printable import escape_unprintable
from overweave.core.protocols import STEP_DONE, CallRecord, Progress

from .logged_line import format_logged_line
from .messages import shorten_path

OUTPUT_LIMIT = 64 << 10
"""The maximum number of characters logged of a command, and of its output."""
MAX_REPEATED_LINES = 10
SIZE_LIMIT = 64 << 20
"""A log of more bytes loses its middle."""
LOG_NAME_PATTERN = re.compile(
    r"(?P<began>\d{8}T\d{6})\.\d{3}Z-(?P<task>[\w.-]+)-\d+(?P<kind>(\.[a-z]+)?\.log)"
)
REPEAT_WINDOW = timedelta(hours=1)
"""For so long after a task has failed, its further failures are `LogKind.REPEATED`."""


class LogKind(StrEnum):
    """The suffix of a log's file name, which says how the run went.

    `REPEATED` marks a further failure of a task that failed recently. `OPEN` marks a run that is still
    going or was killed, and logs from older Overweave versions.
    """

    CHANGED = ".changed.log"
    FAILED = ".failed.log"
    REPEATED = ".repeated.log"
    ROUTINE = ".ok.log"
    OPEN = ".log"


RETENTION_LIMITS = {
    LogKind.CHANGED: (200, 512 << 20),
    LogKind.FAILED: (200, 256 << 20),
    LogKind.REPEATED: (100, 128 << 20),
    LogKind.ROUTINE: (50, 128 << 20),
    LogKind.OPEN: (100, 256 << 20),
}
"""The maximum number of logs, and their total bytes, for each kind. A log only displaces older logs of its
own kind."""


def get_log_folder() -> Path:
    """Return the folder of the logs. Raises `OSError` if there is no home folder."""
    return get_state_folder() / "runs"


class RunLog:
    """The log file of one run of a task.

    Threads may write at the same time. If the log can't be written, the run continues.

    - ``head``: the log's first line.
    - ``warn``: called once if the log can't be written.
    - ``may_change``: whether the run may change hosts. If so, its first finished step marks the log as
      `LogKind.CHANGED`.
    """

    def __init__(
        self, task: str, head: str, warn: Callable[[str], None], *, may_change: bool = False
    ) -> None:
        self._task = re.sub(r"[^\w.-]+", "_", task, flags=re.ASCII) or "run"
        self._warn = warn
        self._may_change = may_change
        self._kind = LogKind.OPEN
        self._lock = threading.RLock()
        self._started = time.monotonic()
        self._file: int | None = None
        self._logged_lines: set[str] = set()
        self.path: Path | None = None
        try:
            self._open()
        except OSError as e:
            self._close_with_warning(e)
        self._write(head)

    def __call__(self, record: CallRecord) -> None:
        """Log one command, API call or step on a host, with its outcome and output."""
        seconds = f", {record.seconds:.3f} s" if record.seconds else ""
        output = _truncate_output(record.output.rstrip("\n"))
        self._write_entry(
            record.host,
            f"{self._shorten_command(_truncate_output(record.what))}\n  = {record.outcome}{seconds}",
            output,
        )
        if self._may_change and record.outcome == STEP_DONE:
            self._rename_to_kind(LogKind.CHANGED)

    def _shorten_command(self, command: str) -> str:
        """Return a command without the long runs of lines that this log already has: most hosts get the same
        scripts, many times."""
        first, *lines = command.split("\n")
        kept = [first]
        with self._lock:
            for is_known, group in groupby(lines, self._logged_lines.__contains__):
                run = list(group)
                kept += (
                    [f"… {len(run)} lines as above"] if is_known and len(run) > MAX_REPEATED_LINES else run
                )
            self._logged_lines.update(lines)
        return "\n".join(kept)

    def note(self, host: str, text: str) -> None:
        """Write a comment line, such as a progress message, to the log."""
        self._write_entry(host, f"# {_truncate_output(text)}", "")

    def end(self, *, failed: bool) -> None:
        """Close the log, and rename its file to show whether the run failed. A file that already ends in
        .changed.log keeps its name."""
        self._rename_to_kind(LogKind.FAILED if failed else LogKind.ROUTINE)
        self.close()

    def close(self) -> None:
        with self._lock:
            if self._file is not None:
                os.close(self._file)
                self._file = None

    def _rename_to_kind(self, kind: LogKind) -> None:
        """Rename the log file to the suffix for this outcome, such as .failed.log, and prune old logs with
        that suffix.

        Only the first call counts. If renaming fails, the file keeps its name.
        """
        with self._lock, contextlib.suppress(OSError):
            if self.path is None or self._kind is not LogKind.OPEN:
                return
            if kind is LogKind.FAILED and _has_failed_recently(self.path.parent, self._task):
                kind = LogKind.REPEATED
            self._kind = kind
            self.path = self.path.rename(self.path.with_suffix(kind))
            _prune_old_logs(self.path, kind)

    def _write_entry(self, host: str, text: str, output: str) -> None:
        """Log a line with the elapsed time, the host and ``text``, with a call's ``output`` indented below
        it."""
        body = "".join(f"\n  | {line}" for line in output.split("\n")) if output else ""
        elapsed = time.monotonic() - self._started
        self._write(f"{elapsed:8.3f} s  {host or '-'}  {text}{body}")

    def _write(self, text: str) -> None:
        data = f"{escape_unprintable(text)}\n".encode()
        with self._lock:
            try:
                # Written at once, because the log matters most if the run is killed.
                while data and self._file is not None:
                    data = data[os.write(self._file, data) :]
                if self._file is not None and os.fstat(self._file).st_size > SIZE_LIMIT:
                    _cut_middle(self._file)
            except OSError as e:
                self._close_with_warning(e)

    def _open(self) -> None:
        """Create the run's log file, readable only by its owner, and prune old unfinished logs."""
        logs = get_log_folder()
        logs.mkdir(parents=True, exist_ok=True, mode=0o700)
        logs.chmod(0o700)
        began = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%f")[:-3]
        path = logs / f"{began}Z-{self._task}-{os.getpid()}.log"
        self._file = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600)
        self.path = path
        _prune_old_logs(path, LogKind.OPEN)

    def _close_with_warning(self, error: OSError) -> None:
        self.close()
        self._warn(f"warning: no log of this run can be written: {error}")


def _list_logs(log_folder: Path, kind: LogKind) -> list[re.Match[str]]:
    """Return the parsed names of the logs of one kind, newest first."""
    names = map(LOG_NAME_PATTERN.fullmatch, sorted(os.listdir(log_folder), reverse=True))
    return [name for name in names if name and name["kind"] == kind]


def _has_failed_recently(log_folder: Path, task: str) -> bool:
    """Return whether the folder has a .failed.log of this task from within `REPEAT_WINDOW`."""
    since = (datetime.now(UTC) - REPEAT_WINDOW).strftime("%Y%m%dT%H%M%S")
    return any(
        name["task"] == task and name["began"] > since for name in _list_logs(log_folder, LogKind.FAILED)
    )


def _prune_old_logs(current_log: Path, kind: LogKind) -> None:
    """Remove the oldest logs of a kind that exceeds its limits, but never ``current_log``."""
    max_count, bytes_left = RETENTION_LIMITS[kind]
    others = (
        current_log.with_name(name[0])
        for name in _list_logs(current_log.parent, kind)
        if name[0] != current_log.name
    )
    for number, path in enumerate((current_log, *others)):
        # Another run may remove or rename it just now.
        with contextlib.suppress(FileNotFoundError):
            bytes_left -= path.lstat().st_size
            if number and (number >= max_count or bytes_left < 0):
                path.unlink()


def _cut_middle(file: int) -> None:
    """Shrink an oversized log file to its first and last quarter, which show how the run began and ended."""
    quarter = SIZE_LIMIT // 4
    last = os.pread(file, quarter, os.fstat(file).st_size - quarter).partition(b"\n")[2]
    os.ftruncate(file, os.pread(file, quarter, 0).rfind(b"\n") + 1)
    os.write(file, "… the middle of this log was removed, because it grew too large\n".encode() + last)


def _truncate_output(text: str) -> str:
    if len(text) <= OUTPUT_LIMIT:
        return text
    return f"{text[:OUTPUT_LIMIT]}\n… {len(text[OUTPUT_LIMIT:].encode(errors='replace'))} bytes more"


@contextlib.contextmanager
def open_run_log(
    task: str, warn: Progress, *, may_change: bool = False, command: str = ""
) -> Iterator[RunLog]:
    """Yield a new log file for a run of ``task``, and record in it how the block ended.

    ``warn`` is told if the log can't be written. ``may_change`` says whether the run may change hosts. Any
    error except a usage error gets a note with the log's path. ``command`` is that of `exec` or `run`.
    """
    header = f"overweave {__version__}, in {os.getcwd()}: {format_logged_line(sys.argv, command)}"
    log = RunLog(task, header, lambda message: warn("", message), may_change=may_change)
    try:
        yield log
    except BaseException as e:
        ended = f"exit code {e.code}" if isinstance(e, Exit) else "" if str(e) else "interrupted"
        log.note("", f"ended by {type(e).__name__}: {ended or e}")
        code = e.code if isinstance(e, Exit) else e.exit_code if isinstance(e, OverweaveError) else 1
        failed = code not in (0, UsageError.exit_code)
        log.end(failed=failed)
        if log.path and failed:
            e.add_note(f"log: {shorten_path(log.path, sys.stderr)}")
        raise
    log.end(failed=False)
