"""Runs `ps`, `logs`, `exec` and `releases` on the connected hosts."""

from __future__ import annotations

import sys
import threading
from collections.abc import Sequence
from functools import partial
from queue import SimpleQueue

from invoke.exceptions import Exit

from overweave.cli.report.containers import Row, format_log_lines, list_rows, render_rows
from overweave.cli.report.releases import releases_to_json, render_releases
from overweave.cli.report.serialise import build_json_report
from overweave.core.errors import OverweaveError
from overweave.core.grouping import group_by_key
from overweave.projects.daily.console import run_in_container, stream_logs
from overweave.projects.releases.history import find_history
from overweave.projects.releases.usability import find_unusable_releases

from .projects import Selection
from .runner import TaskRun
from .running_projects import (
    choose_container,
    end_with_reader,
    find_projects,
    list_service_rows,
    read_variable_options,
    warn_of_silent_hosts,
)


def show_containers(run: TaskRun, selection: Selection, services: Sequence[str]) -> None:
    listed = list_rows(find_projects(run, selection, services, with_vitals=True), with_one_offs=True)
    rows = [row for row in listed if not services or row.service in services]
    run.show(render_rows(rows), build_json_report("ps", containers=[row._asdict() for row in rows]))


def show_releases(run: TaskRun, selection: Selection) -> None:
    projects = find_projects(run, selection)
    histories = {name: find_history(states) for name, states in projects.items()}
    unusable = {name: find_unusable_releases(run.session, name, projects[name]) for name in projects}
    report = build_json_report("releases", projects=releases_to_json(histories, unusable))
    run.show(render_releases(histories, unusable), report)


@end_with_reader()
def print_logs(run: TaskRun, selection: Selection, services: Sequence[str], words: Sequence[str]) -> None:
    """Print what `docker compose logs` does with these ``words`` on all hosts."""
    session, rows = run.session, list_rows(find_projects(run, selection, services))
    warn_of_silent_hosts(run)
    sources = group_by_key(
        ((row.host, row.project), row.service)
        for row in rows
        if row.name and (not services or row.service in services)
    )
    width, lock = max((len(host) for host, _ in sources), default=0), threading.Lock()
    has_several = len({name for _, name in sources}) > 1

    def print_lines(prefix: str, lines: list[str]) -> None:
        with lock:
            print(format_log_lines(prefix, lines), end="", flush=True)

    ended: SimpleQueue[Exception | None] = SimpleQueue()

    def follow_host(host: str, name: str) -> None:
        prefix = f"{host:{width}}  {f'{name} ' if has_several else ''}"
        try:
            stream_logs(session, host, name, [*words, *sources[host, name]], partial(print_lines, prefix))
            ended.put(None)
        except Exception as e:
            ended.put(e)

    # A thread for each, since none ends with --follow.
    for source in sources:
        threading.Thread(target=follow_host, args=source, daemon=True).start()
    status = 0
    for error in filter(None, (ended.get() for _ in sources)):
        if not isinstance(error, OverweaveError):
            raise error
        status = max(status, error.exit_code)
        print(f"{error.host}: {error.message}", file=sys.stderr)
    if status:
        raise Exit(code=status)


def find_running_container(run: TaskRun, selection: Selection, service: str, on: str, index: int) -> Row:
    rows = list_service_rows(run, selection, service, on)
    return choose_container([row for row in rows if row.state == "running"], index, service, on)


@end_with_reader()
def run_command(
    run: TaskRun,
    row: Row,
    options: Sequence[str],
    command: Sequence[str],
    variables: Sequence[str] | None,
    *,
    may_use_terminal: bool,
) -> int:
    """Run `docker exec` with these ``options`` in a row's container, and return its exit code."""
    run.progress(row.host, f"in {row.name}")
    terminal = may_use_terminal and sys.stdin.isatty() and sys.stdout.isatty()
    words = ["exec", "-it" if terminal else "-i", *options, row.name, *command]
    return run_in_container(
        run.session, row.host, "", words, read_variable_options(variables), terminal=terminal
    )
