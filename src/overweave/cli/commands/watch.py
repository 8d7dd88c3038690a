"""The task that shows the fleet live."""

from __future__ import annotations

import contextlib
import json
import re
import sys
import time
from collections.abc import Callable
from datetime import datetime, timedelta
from datetime import time as time_of_day
from functools import partial

from invoke.exceptions import Exit
from rich.console import Console, Group
from rich.live import Live
from rich.text import Text

from overweave.checks.watch.board import Event
from overweave.checks.watch.follow import FleetWatcher
from overweave.cli.execution import output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.keyboard import capture_keys
from overweave.cli.execution.options import READING, Options, exit_unless
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import show_report
from overweave.cli.report import terminal
from overweave.cli.report.watch import watch_data, watch_text
from overweave.core.errors import UsageError
from overweave.core.protocols import Activity
from overweave.fleet.session import connect

TICK_SECONDS = 0.5
SECONDS_PER_UNIT = {"s": 1, "m": 60, "h": 3600, "d": 86400}
SCROLL_BY_KEY = {"j": 1, "down": 1, "k": -1, "up": -1, " ": 10, "page down": 10, "b": -10, "page up": -10}


@cluster_task(
    section=Section.CHECK,
    help={
        "since": (
            "how far back to show the changes that the hosts' monitors have logged, as in 30m, 2d, 22:00 "
            "or '2026-03-01 22:00' (default: 24h)"
        ),
        "once": (
            "print the changes and the present state, then exit; the exit code is 1 if the network is not "
            "healthy"
        ),
        "json": (
            "write a line of JSON to this file for each change of state, or a single report with --once; "
            "- for stdout"
        ),
    },
    read_only=True,
)
def watch(c: FleetContext, options: Options = READING, since: str = "24h", once: bool = False) -> None:
    """
    Show the fleet live: what fails, and since when.

    Reads the hosts' monitors, which also know what happened before. On hosts without a monitor it runs the
    same probes by itself. Takes no lock, changes nothing, and reconnects to hosts that come back. q or Ctrl-C
    ends it. Without a terminal it prints one line for each change.

    Unlike Compose's watch, it follows no files.

    Example: overweave watch --since 12h
    """
    seconds = parse_since_option(since, datetime.now())
    reconnect = partial(connect, config=c.config, accept_new_host_keys=options.accept_new_host_keys)
    # Hosts that did not answer at the start say nothing about the end of a live watch.
    with (
        contextlib.suppress(*(() if once else (Exit,))),
        start_run(c, options, skip_unreachable=True) as run,
        FleetWatcher(run.session, reconnect, seconds).running() as watching,
    ):
        if once:
            _await_results(run, watching)
            report = Group(*watch_text.render_once_report(watching.view, terminal.width()))
            show_report(report, watch_data.view_to_json(watching.view), options.json)
            exit_unless(watching.view.healthy)
        else:
            console, write = terminal.console(), _create_json_event_writer(options.json)
            with contextlib.suppress(KeyboardInterrupt):
                if console.is_interactive and sys.stdout.isatty() and not run.files.on_stdout:
                    _run_live_screen(watching, console, write)
                else:
                    _print_events_forever(run, watching, write)


def parse_since_option(text: str, now: datetime) -> float:
    """Return how many seconds before the local time ``now`` a value of --since lies.

    Raises `UsageError` if it is neither a duration nor a time in the past.
    """
    if match := re.fullmatch(r"(\d{1,9}) ?([smhd])|0", text):
        return int(match[1]) * SECONDS_PER_UNIT[match[2]] if match[1] else 0
    hint = "give a duration such as 30m, 12h or 2d, a time such as 22:00, or '2026-03-01 22:00'"
    try:
        if re.fullmatch(r"\d\d?:\d\d(:\d\d)?", text):
            start_time = datetime.combine(now.date(), time_of_day(*map(int, text.split(":"))))  # type: ignore[arg-type]
            start_time -= timedelta(days=start_time > now)
        else:
            start_time = datetime.fromisoformat(text)
        seconds = now.timestamp() - start_time.timestamp()
    except (ValueError, OverflowError):
        raise UsageError(f"--since {text}: this is neither a duration nor a time", hint=hint) from None
    if seconds < 0:
        raise UsageError(f"--since {text}: this is in the future", hint=hint)
    return seconds


def _await_results(run: TaskRun, watching: FleetWatcher) -> None:
    """Block until the watcher has a first result for every host."""
    run.progress("", Activity("waiting for a result from each host"))
    while watching.view.waiting:
        time.sleep(TICK_SECONDS / 5)
        watching.advance()


def _print_events_forever(run: TaskRun, watching: FleetWatcher, write: Callable[[Event], None]) -> None:
    """Pass each past and new event of `overweave watch` to ``write``, and print it as a line unless stdout
    carries JSON."""
    # The journals of all hosts are printed together, in the order of their times.
    _await_results(run, watching)
    events, console = watching.view.events, terminal.console()
    while True:
        for event in events:
            write(event)
            if not run.files.on_stdout:
                console.print(watch_text.render_event_line(event))
        time.sleep(TICK_SECONDS)
        events = watching.advance()


def _run_live_screen(watching: FleetWatcher, console: Console, write: Callable[[Event], None]) -> None:
    """Show the scrollable full-screen view of `overweave watch` until q is pressed, passing each new event to
    ``write``."""
    scroll_offset, drawn = 0, None
    with capture_keys() as read_keys, Live(console=console, screen=True, auto_refresh=False) as live:
        while True:
            for event in watching.advance():
                write(event)
                # Whoever reads older changes keeps the place.
                scroll_offset += bool(scroll_offset)
            scroll_offset = max(0, min(scroll_offset, len(watching.view.events) - 1))
            lines = watch_text.render_watch_screen(watching.view, *console.size, scroll_offset)
            if lines != drawn:
                live.update(Text("\n", no_wrap=True).join(drawn := lines), refresh=True)
            for key in read_keys(TICK_SECONDS):
                if key in ("q", "Q"):
                    return
                scroll_offset = 0 if key in ("g", "home") else scroll_offset + SCROLL_BY_KEY.get(key, 0)


def _create_json_event_writer(target: str | None) -> Callable[[Event], None]:
    """Return a function that appends an event to the file ``target`` as a line of JSON, or does nothing if
    there is no target."""
    if not target:
        return lambda event: None
    add = output_files.open_report_stream("json", target)
    return lambda event: add(json.dumps(watch_data.event_to_json(event)) + "\n")
