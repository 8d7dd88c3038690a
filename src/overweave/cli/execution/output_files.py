"""Files for results. They are checked before the work starts, and written at its end."""

from __future__ import annotations

import errno
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from rich.console import Group
from rich.text import Text

from overweave.checks.proof.matrix import Matrix
from overweave.cli.report import not_asked, terminal
from overweave.core.errors import UsageError
from overweave.core.files import check_file_writable, write_atomically
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.not_asked import UnreachableHosts

from .options import RUNBOOK_RECORD, TO_RUNBOOK

STDOUT = "-"
MAX_GRID_HOSTS = 6
"""After a change, a terminal shows the grid of more hosts only if it is not green."""
PROOF_ONLY_OPTIONS = ("junit", "prometheus", "html")
"""Options whose files can show nothing but a proof or a check."""


@dataclass
class PendingReports:
    """The report files that the running task has yet to write.

    If the task never writes them, `ensure_reports_written` fills them with the reason why there is no result.

    - ``files``: the files' paths, by the name of the command-line option that asked for them.
    - ``fleet``: the fleet that those fallback reports describe; None if it is not known.
    - ``note``: the reason to report if the task ended without an error.
    - ``values``: further keys of the JSON report.
    """

    files: dict[str, str]
    fleet: Fleet | None = None
    note: str = "the task had nothing to report"
    values: dict[str, Any] = field(default_factory=dict)


PENDING_REPORTS: ContextVar[PendingReports | None] = ContextVar("pending", default=None)


@frozen
class Reports:
    """The report files that the command line asks for, by option name, such as json or junit."""

    files: Mapping[str, str]

    @property
    def on_stdout(self) -> bool:
        """Whether standard output goes to a program, and must have no text for people."""
        return STDOUT in self.files.values()

    @property
    def need_proof(self) -> bool:
        """Whether a JUnit, Prometheus or HTML report was requested; these formats need the results of a
        network test."""
        return any(option in PROOF_ONLY_OPTIONS for option in self.files)

    def show(self, result: Matrix, missing: UnreachableHosts | None = None, **extra_json: Any) -> None:
        """Print a connectivity test's results, and write every requested report.

        ``extra_json`` is added to the JSON. Host pairs with a ``missing`` host are reported as not measured.
        Raises `UsageError` if a file can't be written.
        """
        # Imported late: every other command would wait for these imports at its start.
        from overweave.cli.report.proof.matrix import matrix

        now = datetime.now(UTC)
        silent = missing or UnreachableHosts()
        why = not_asked.format_reasons(silent)
        if missing is not None:
            result = not_asked.add_hosts_to_proof(result, missing)
            extra_json |= not_asked.not_asked_to_json(missing)
        if not self.on_stdout:
            shown = matrix(result, terminal.width(), not_asked=silent.names)
            if result.green and len(result.hosts) > MAX_GRID_HOSTS and "plan" in extra_json:
                shown = terminal.summarize(shown, matrix(result, terminal.width(), grid=False))
            terminal.console().print(Group(shown, *not_asked.render_unreachable_hosts(silent)))
        if not self.files:
            return
        from overweave.cli.report import data
        from overweave.cli.report.proof.html import render_proof_page
        from overweave.cli.report.proof.junit import format_proof_junit
        from overweave.cli.report.proof.prometheus import format_proof_metrics

        self.write(
            json=lambda: format_json(data.proof_to_json(result) | extra_json),
            junit=lambda: format_proof_junit(result, now),
            prometheus=lambda: format_proof_metrics(
                result, now, reason="unreachable" if why else "", message=why
            ),
            html=lambda: render_proof_page(result, now),
        )

    def write(self, **formats: Callable[[], str]) -> None:
        """Write each requested report. ``formats`` maps an option's name to the function that renders its
        content. Raises `UsageError` if a file can't be written."""
        for option, target in self.files.items():
            write_report(option, target, formats[option]())

    def show_no_proof(self, note: str, report_data: Mapping[str, Any]) -> None:
        """Report a run that made no connectivity test.

        ``report_data`` goes into the JSON. The ``note`` is printed, and goes into the other report files.
        """
        if not self.on_stdout:
            terminal.console().print(Text(note))
        if pending := PENDING_REPORTS.get():
            pending.note = note
        write_json(report_data, self.files.get("json"))


def wanted(**files: str | None) -> Reports:
    """Validate the report paths of the command line, given by option name as in ``json="out.json"``, and
    return those that are set.

    Raises `UsageError` if a file can't be written, or two options name the same file.
    """
    chosen = {option: target for option, target in files.items() if target}
    option_by_path: dict[str, str] = {}
    for option, target in chosen.items():
        if target == TO_RUNBOOK:
            continue
        real_path = STDOUT if target == STDOUT else os.path.realpath(target)
        if real_path in option_by_path:
            shared_target = "standard output" if target == STDOUT else target
            raise UsageError(
                f"--{option_by_path[real_path]} and --{option} are both {shared_target}",
                hint="name a file for each",
            )
        option_by_path[real_path] = option
        if target != STDOUT:
            _check_writable(option, target)
    return Reports(chosen)


def refuse_without_proof(reports: Reports, option: str) -> None:
    """Raise `UsageError` if a report other than JSON is requested, because ``option`` (such as dry-run) skips
    the connectivity test that it needs."""
    for name in reports.files:
        if name != "json":
            raise UsageError(
                f"--{name} needs a proof, and --{option} makes none", hint="leave one of them out"
            )


def format_json(report_data: Mapping[str, Any]) -> str:
    return json.dumps(report_data, indent=2) + "\n"


def write_json(report_data: Mapping[str, Any], target: str | None) -> None:
    """Write the JSON report to the file ``target``, to stdout for "-", or nowhere if there is no target."""
    if target:
        write_report("json", target, format_json(report_data))


def write_report(option: str, target: str, content: str) -> None:
    """Write a report to the file ``target``, or to stdout for "-". Raises `UsageError` if that fails.

    ``option`` is the command-line option that asked for the report, such as json.
    """
    if pending := PENDING_REPORTS.get():
        pending.files.pop(option, None)
    if target == STDOUT:
        sys.stdout.write(content)
        return
    if target == TO_RUNBOOK and (record := RUNBOOK_RECORD.get()):
        record.reports.append(json.loads(content))
        return
    with _resolve_report_path(option, target) as path:
        if _is_stream(path):
            path.write_text(content, encoding="utf-8")
        elif not path.parent.is_dir():
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        else:
            write_atomically(path, content)


def open_report_stream(option: str, target: str) -> Callable[[str], None]:
    """Start an empty report that others read while it grows, and return the function that appends to it.
    Raises like `write_report`."""
    write_report(option, target, "")

    def append_text(content: str) -> None:
        if target == STDOUT:
            print(content, end="", flush=True)
            return
        with _resolve_report_path(option, target) as path, path.open("a", encoding="utf-8") as file:
            file.write(content)

    return append_text


def _check_writable(option: str, target: str) -> None:
    with _resolve_report_path(option, target) as path:
        if path.is_dir():
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
        if not _is_stream(path):
            check_file_writable(path)


def _is_stream(path: Path) -> bool:
    """Return whether the path is a device or a pipe. Replacing one, such as /dev/null, would break the
    machine."""
    return path.exists() and not path.is_file() and not path.is_dir()


@contextmanager
def _resolve_report_path(option: str, target: str) -> Iterator[Path]:
    """Yield the report's path with symlinks resolved, so that writing does not replace a link.

    An `OSError` in the block becomes a `UsageError` that names the option.
    """
    try:
        yield Path(os.path.realpath(target))
    except OSError as e:
        raise UsageError(f"--{option} {target}: {e.strerror}", hint="name a file that can be written") from e
