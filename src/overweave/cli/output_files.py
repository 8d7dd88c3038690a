"""Files for results. They are checked before the work starts, and written at its end."""

from __future__ import annotations

import errno
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from rich.console import Group
from rich.text import Text

from overweave.cli.report import not_asked, terminal
from overweave.core.errors import UsageError
from overweave.core.files import try_out, write_atomically
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.not_asked import NotAsked
from overweave.overlay.proof.matrix import Matrix

STDOUT = "-"
OF_A_PROOF = ("junit", "prometheus", "html")
"""Options whose files can show nothing but a proof or a check."""


@dataclass
class Pending:
    """The files that the running task has yet to write, by option. If it never does, `always_written` fills
    them from the ``fleet``, and from the error or the ``note`` that says why there is no result."""

    files: dict[str, str]
    fleet: Fleet | None = None
    note: str = "the task had nothing to report"


PENDING: ContextVar[Pending | None] = ContextVar("pending", default=None)


@frozen
class Reports:
    """The files for a result, by option."""

    files: Mapping[str, str]

    @property
    def on_stdout(self) -> bool:
        """Whether standard output goes to a program, and must have no text for people."""
        return STDOUT in self.files.values()

    @property
    def need_proof(self) -> bool:
        return any(option in OF_A_PROOF for option in self.files)

    def show(self, result: Matrix, missing: NotAsked | None = None, **more: Any) -> None:
        """Print the matrix, and write every report. ``more`` is added to the JSON. If the task continued
        without ``missing`` hosts, their pairs are in all reports as not measured.

        Raises `UsageError` if a file can't be written.
        """
        # Imported late: every other command would wait for these imports at its start.
        from overweave.cli.report import data
        from overweave.cli.report.html import html
        from overweave.cli.report.junit import junit
        from overweave.cli.report.matrix import matrix
        from overweave.cli.report.prometheus import prometheus

        now = datetime.now(UTC)
        silent = missing or NotAsked()
        why = not_asked.reasons(silent)
        if missing is not None:
            result = not_asked.in_proof(result, missing)
            more |= not_asked.data(missing)
        if not self.on_stdout:
            shown = matrix(result, terminal.width(), not_asked=silent.names)
            terminal.console().print(Group(shown, *not_asked.lines(silent)))
        self.write(
            json=lambda: as_json(data.matrix(result) | more),
            junit=lambda: junit(result, now),
            prometheus=lambda: prometheus(result, now, reason="unreachable" if why else "", message=why),
            html=lambda: html(result, now),
        )

    def write(self, **formats: Callable[[], str]) -> None:
        """Write each file in the format of its option. Raises `UsageError` if one can't be written."""
        for option, target in self.files.items():
            write(option, target, formats[option]())

    def show_no_proof(self, note: str, report_data: Mapping[str, Any]) -> None:
        """``report_data`` goes into the JSON, and the ``note`` into the other files."""
        if not self.on_stdout:
            terminal.console().print(Text(note))
        if pending := PENDING.get():
            pending.note = note
        write_json(report_data, self.files.get("json"))


def wanted(**files: str | None) -> Reports:
    """The files that options name. Raises `UsageError` if one can't be written, or two are the same."""
    chosen = {option: target for option, target in files.items() if target}
    taken: dict[str, str] = {}
    for option, target in chosen.items():
        place = STDOUT if target == STDOUT else os.path.realpath(target)
        if place in taken:
            both = "standard output" if target == STDOUT else target
            raise UsageError(f"--{taken[place]} and --{option} are both {both}", hint="name a file for each")
        taken[place] = option
        if target != STDOUT:
            _try_out(option, target)
    return Reports(chosen)


def refuse_without_proof(reports: Reports, option: str) -> None:
    """Refuse reports of a proof if an ``option`` skips the proof. Raises `UsageError`."""
    for name in reports.files:
        if name != "json":
            raise UsageError(
                f"--{name} needs a proof, and --{option} makes none", hint="leave one of them out"
            )


def as_json(report_data: Mapping[str, Any]) -> str:
    return json.dumps(report_data, indent=2) + "\n"


def write_json(report_data: Mapping[str, Any], target: str | None) -> None:
    if target:
        write("json", target, as_json(report_data))


def write(option: str, target: str, words: str) -> None:
    """Write a report; "-" is stdout. Raises `UsageError` if it can't be written."""
    if pending := PENDING.get():
        pending.files.pop(option, None)
    if target == STDOUT:
        sys.stdout.write(words)
        return
    with _real_path(option, target) as path:
        if _is_stream(path):
            path.write_text(words, encoding="utf-8")
        elif not path.parent.is_dir():
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        else:
            write_atomically(path, words)


def stream(option: str, target: str) -> Callable[[str], None]:
    """As `write`, for a report that others read while it grows. Returns the function that adds to it."""
    write(option, target, "")

    def add(words: str) -> None:
        if target == STDOUT:
            print(words, end="", flush=True)
            return
        with _real_path(option, target) as path, path.open("a", encoding="utf-8") as file:
            file.write(words)

    return add


def _try_out(option: str, target: str) -> None:
    with _real_path(option, target) as path:
        if path.is_dir():
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
        if not _is_stream(path):
            try_out(path)


def _is_stream(path: Path) -> bool:
    """A device or a pipe. Replacing one, such as /dev/null, would break the machine."""
    return path.exists() and not path.is_file() and not path.is_dir()


@contextmanager
def _real_path(option: str, target: str) -> Iterator[Path]:
    """The file that a link leads to, so that the link stays. Errors in the block name the option."""
    try:
        yield Path(os.path.realpath(target))
    except OSError as e:
        raise UsageError(f"--{option} {target}: {e.strerror}", hint="name a file that can be written") from e
