"""Shows what a task does while it works."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Callable, Iterator

from rich.text import Text

from overweave.cli.report import terminal
from overweave.cli.report.truncation import summarize_hosts
from overweave.core.printable import to_safe_line
from overweave.core.protocols import STEP_DONE, Activity, CallRecord

from . import output_files
from .options import VERBOSITY, Verbosity
from .status_line import StatusLine, get_status_line
from .timeline import Timeline

MAX_LINE_LENGTH = 2000
CLOCK_WIDTH = 9
REPEAT_SECONDS = 60
"""A log needs a sign of life: some CI services end a job that is silent."""


class Progress:
    """A callback that prints progress messages on stderr, each with its host and the seconds since the
    start.

    On a terminal, each `Activity` replaces the one before. Elsewhere, its repetitions are left out.
    --quiet and --verbose decide how much is printed. The attribute ``also`` is a hook that receives every
    host and message, even with --quiet.
    """

    def __init__(self) -> None:
        self._console = terminal.console(stderr=True)
        self._started = time.monotonic()
        self._lock = threading.Lock()
        self._loudness = VERBOSITY.get()
        self.also: Callable[[str, str], None] = lambda host, what: None
        self._timeline: Timeline | None = None
        self._status = get_status_line() if terminal.is_brief(sys.stderr) else None
        self._last_message, self._same_hosts = "", list[str]()
        self._warnings: set[tuple[str, str]] = set()
        self._last_line, self._last_printed = ("", ""), 0.0

    def __call__(self, host: str, what: str) -> None:
        if what.startswith("warning"):
            # A run may plan the same thing more than once.
            if (host, what) in self._warnings:
                return
            self._warnings.add((host, what))
        self.also(host, what)
        if self._timeline:
            self._timeline.begin(host, what, self.seconds)
        if self._loudness is not Verbosity.QUIET:
            self._print_line(host, what)

    def sent(self, record: CallRecord) -> None:
        """Note a command or API call to a host in the timeline, and print it with its outcome if --verbose is
        given."""
        if self._timeline:
            step = record.what if record.outcome == STEP_DONE else ""
            self._timeline.record_answer(record.host, self.seconds, finished_step=step)
        if self._loudness is Verbosity.VERBOSE:
            self._print_line(record.host, f"{record.what} = {record.outcome}, {record.seconds:.3f} s")

    @contextlib.contextmanager
    def drawn(self, task: str, file: str | None) -> Iterator[None]:
        """Record what each host does during the block, and write that to ``file`` as an SVG timeline, even
        after an error.

        Nothing is written without a file, or if no host was reached.
        """
        self._timeline = Timeline() if file else None
        try:
            yield
        finally:
            if file and self._timeline and any(self._timeline.lanes):
                # Imported late: every other command would wait for this import at its start.
                from overweave.cli.report.timeline_svg import render_timeline_svg

                output_files.write_report("timeline", file, render_timeline_svg(task, self._timeline.lanes))

    def _print_line(self, host: str, message: str) -> None:
        with self._lock:
            if self._status and self._update_status(self._status, host, message):
                return
            is_repeated = isinstance(message, Activity) and (host, message) == self._last_line
            if is_repeated and self.seconds - self._last_printed < REPEAT_SECONDS:
                return
            self._last_line, self._last_printed = (host, message), self.seconds
            line = self._render_line(host, message)
            self._console.print(
                terminal.HangingLine(line, CLOCK_WIDTH + 2) if self._console.is_terminal else line
            )

    def _update_status(self, status: StatusLine, host: str, message: str) -> bool:
        """Show an activity, or a message that another host has just had, in place. Return whether it is
        one."""
        is_repeated = bool(host) and message == self._last_message
        if is_repeated:
            self._same_hosts.append(host)
            line = self._render_line("", f"the same on {summarize_hosts(self._same_hosts)}")
        else:
            status.end()
            self._same_hosts, self._last_message = [], "" if isinstance(message, Activity) else message
            line = self._render_line(host, message)
            if self._last_message:
                return False
        final = f"{line.plain}\n" if is_repeated else ""
        line.truncate(self._console.width - 1)
        status.show(line.plain, final)
        return True

    def _render_line(self, host: str, message: str) -> Text:
        clock, host_column = f"{self.seconds:5.1f} s  ", f"{to_safe_line(host):<9} " if host else ""
        return Text.assemble((clock, "dim"), (host_column, "bold"), to_safe_line(message, MAX_LINE_LENGTH))

    @property
    def seconds(self) -> float:
        """The seconds since the run started."""
        return time.monotonic() - self._started
