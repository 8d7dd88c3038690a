"""Shows what a task does while it works."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

from rich.text import Text

from overweave.cli.report import terminal
from overweave.core.printable import to_safe_line
from overweave.core.protocols import STEP_DONE, CallRecord

from . import output_files
from .options import VERBOSITY, Verbosity
from .timeline import Timeline

MAX_LINE_LENGTH = 2000


class Progress:
    """A callback that prints progress messages on stderr, each with its host and the seconds since the
    start.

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

    def __call__(self, host: str, what: str) -> None:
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
            clock, host_column = f"{self.seconds:5.1f} s  ", f"{host:<9} " if host else ""
            line = Text.assemble(
                (clock, "dim"), (host_column, "bold"), to_safe_line(message, MAX_LINE_LENGTH)
            )
            self._console.print(
                terminal.HangingLine(line, len(clock) + 2) if self._console.is_terminal else line
            )

    @property
    def seconds(self) -> float:
        """The seconds since the run started."""
        return time.monotonic() - self._started
