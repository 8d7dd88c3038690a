"""Shows what a task does while it works."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar

from rich.text import Text

from overweave.cli.report import terminal
from overweave.cli.report.truncation import summarize_hosts
from overweave.core.printable import to_safe_line
from overweave.core.protocols import STEP_DONE, Activity, CallRecord, StepStart, Wait

from . import output_files
from .activities import Activities
from .options import VERBOSITY, Verbosity
from .status_line import StatusLine, get_status_line
from .timeline import Timeline

MAX_LINE_LENGTH = 2000
CLOCK_WIDTH = 9
MAX_LIVE_LINES = 12
MAX_HOSTS_LENGTH = 50
TICK_SECONDS = 1
SILENCE_SECONDS = 60
"""A log needs a sign of life: some CI services end a job that is silent."""

_FOLLOWING: ContextVar[Progress | None] = ContextVar("following", default=None)


class Progress:
    """A callback that prints progress messages on stderr, each with its host and the seconds since the
    start.

    A terminal shows each host's latest `Activity` in place. A pipe gets only the start of a `Wait` or of an
    announced step, and a sign of life. --verbose prints everything, and --quiet nothing. The attribute
    ``also`` is a hook that receives every host and message, even with --quiet.
    """

    def __init__(self) -> None:
        self._console = terminal.console(stderr=True)
        self._started = time.monotonic()
        self._lock = threading.RLock()
        self._loudness = VERBOSITY.get()
        self.also: Callable[[str, str], None] = lambda host, what: None
        self._timeline: Timeline | None = None
        self._status = get_status_line() if terminal.is_brief(sys.stderr) else None
        self._prints_all = terminal.wants_every_step(sys.stderr)
        self._activities = Activities()
        self._last_message, self._same_hosts = "", list[str]()
        self._warnings: set[tuple[str, str]] = set()
        self._held_warnings: dict[str, list[str]] | None = None
        self._postponed: list[Callable[[], None]] = []
        self._notes: set[tuple[str, str]] = set()
        self._notes_before_question: set[tuple[str, str]] = set()
        self._last_waits: dict[str, str] = {}
        self._announced_steps: set[tuple[str, str]] = set()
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
            with self._lock:
                self._show_message(host, what)

    def sent(self, record: CallRecord) -> None:
        """Note a command or API call to a host in the timeline, and print it with its outcome if --verbose is
        given."""
        step = record.what if record.outcome == STEP_DONE else ""
        if self._timeline:
            self._timeline.record_answer(record.host, self.seconds, finished_step=step)
        with self._lock:
            if self._loudness is Verbosity.VERBOSE:
                self._print_line(record.host, f"{record.what} = {record.outcome}, {record.seconds:.3f} s")
            elif step:
                self._activities.finish_step(record.host, step)
                self._refresh()

    @contextlib.contextmanager
    def follow_change(self) -> Iterator[None]:
        """Show that the run is alive during the block, and print its warnings when it ends, however it
        ends."""
        if self._prints_all or self._loudness is Verbosity.QUIET:
            yield
            return
        self._held_warnings, ended = {}, threading.Event()
        token = _FOLLOWING.set(self)
        threading.Thread(target=self._tick_until, args=(ended,), daemon=True).start()
        try:
            yield
        finally:
            ended.set()
            _FOLLOWING.reset(token)
            # A terminal that has hung up must not hide the run's own error.
            with contextlib.suppress(OSError):
                self._conclude()
            self._held_warnings, self._notes_before_question = None, set()

    def print_with_warnings(self, show: Callable[[], None]) -> None:
        """Call ``show`` where the warnings stand: before the next question, or at the end of a change."""
        if self._held_warnings is None:
            show()
        else:
            self._postponed.append(show)

    def pause_for_question(self) -> None:
        """Print the warnings so far, and remember what the user has read."""
        self._conclude()
        self._notes_before_question = {*self._notes}

    def _conclude(self) -> None:
        """End all activities, and print the warnings so far, each once with all its hosts."""
        with self._lock:
            self._activities.clear()
            if self._status:
                self._status.end()
            while self._postponed:
                self._postponed.pop(0)()
            if held := self._held_warnings:
                self._held_warnings = {}
                for warning, hosts in held.items():
                    self._print_line(_name_hosts(hosts), warning)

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

    def _show_message(self, host: str, message: str) -> None:
        if self._prints_all:
            is_repeated = isinstance(message, Activity) and (host, message) == self._last_line
            if not is_repeated or self._is_silent:
                self._print_line(host, message)
        elif isinstance(message, Activity):
            self._activities.begin(host, message)
            if self._status:
                self._show_activities(self._status)
            else:
                self._announce_activity(host, message)
        elif self._held_warnings is not None and message.startswith("warning"):
            self._held_warnings.setdefault(message, []).append(host)
        elif (host, message) in self._notes_before_question:
            # After a yes, the run plans again.
            self._notes_before_question.remove((host, message))
        else:
            self._notes.add((host, message))
            if self._status:
                self._print_on_terminal(self._status, host, message)
            else:
                self._print_line(host, message)

    def _announce_activity(self, host: str, activity: Activity) -> None:
        """Print an activity into a pipe if it starts a wait or an announced step, or ends a long silence."""
        if (host, activity) in self._announced_steps:
            self._announced_steps.remove((host, activity))
        elif isinstance(activity, StepStart) and (hosts := activity.announced_hosts):
            self._announced_steps.update((other, activity) for other in hosts if other != host)
            self._print_line(_name_hosts(hosts), activity)
        elif isinstance(activity, Wait) and self._last_waits.get(host) != activity:
            self._last_waits[host] = activity
            self._print_line(host, activity)
        elif self._is_silent:
            self._print_line(host, activity)

    def _show_activities(self, status: StatusLine) -> None:
        self._last_message = ""
        status.keep_final()
        status.show(self._render_activities())

    def _print_on_terminal(self, status: StatusLine, host: str, message: str) -> None:
        """Print a message that stays. Hosts that repeat it share one further line."""
        if host and message == self._last_message:
            self._same_hosts.append(host)
            line = self._render_line("", f"the same on {summarize_hosts(self._same_hosts)}")
            status.show([self._fit_line(line)], f"{line.plain}\n")
            return
        status.end()
        self._last_message, self._same_hosts = message, []
        self._print_line(host, message)
        if self._activities.has_running_steps:
            status.show(self._render_activities())

    def _tick_until(self, ended: threading.Event) -> None:
        while not ended.wait(TICK_SECONDS):
            with self._lock, contextlib.suppress(OSError):
                self._refresh()
                if not self._status and self._is_silent and (busy := self._activities.list_busy()):
                    host, activity = busy[0]
                    others = f" (and {len(busy) - 1} more at work)" if busy[1:] else ""
                    self._print_line(host, f"still: {activity}{others}")

    def _refresh(self) -> None:
        if self._status:
            self._status.refresh(self._render_activities())

    @property
    def _is_silent(self) -> bool:
        return self.seconds - self._last_printed >= SILENCE_SECONDS

    def _print_line(self, host: str, message: str) -> None:
        self._last_line, self._last_printed = (host, message), self.seconds
        line = self._render_line(host, message)
        self._console.print(
            terminal.HangingLine(line, CLOCK_WIDTH + 2) if self._console.is_terminal else line
        )

    def _render_activities(self) -> list[str]:
        # A line that has scrolled off the screen can't be erased.
        limit = max(2, min(MAX_LIVE_LINES, self._console.height - 1))
        return [self._fit_line(self._render_line(*row)) for row in self._activities.list_rows(limit)]

    def _fit_line(self, line: Text) -> str:
        """Cut a line so that it does not wrap, even when the terminal echoes ``^C`` after it."""
        fitted = line.copy()
        fitted.truncate(self._console.width - 3)
        return fitted.plain

    def _render_line(self, host: str, message: str) -> Text:
        clock, host_column = f"{self.seconds:5.1f} s  ", f"{to_safe_line(host):<9} " if host else ""
        return Text.assemble((clock, "dim"), (host_column, "bold"), to_safe_line(message, MAX_LINE_LENGTH))

    @property
    def seconds(self) -> float:
        """The seconds since the run started."""
        return time.monotonic() - self._started


def prepare_question() -> None:
    """Print the warnings that a changing run has held back: the user's answer may depend on them."""
    if progress := _FOLLOWING.get():
        progress.pause_for_question()


def _name_hosts(hosts: Sequence[str]) -> str:
    return summarize_hosts([*dict.fromkeys(filter(None, hosts))], MAX_HOSTS_LENGTH)
