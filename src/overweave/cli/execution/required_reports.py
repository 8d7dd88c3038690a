"""Makes sure that a run writes every report that it was asked for, however it ends."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from invoke.exceptions import Exit

from overweave.core.errors import FleetError, Interrupted, OverweaveError, UsageError
from overweave.core.model import Network
from overweave.core.not_asked import UnreachableHosts, find_unresponsive_hosts

from . import output_files
from .output_files import PENDING_REPORTS, STDOUT, PendingReports

NETWORK_METRIC_PATTERN = re.compile(
    rb'^overweave_(?:proof_green|check_seconds)\{network="([\w.-]+)"\}', re.MULTILINE
)
METRICS_TAIL_BYTES = 4096
"""The metrics of the whole run are within so many bytes of the end of their file."""


@contextlib.contextmanager
def ensure_reports_written(task: str, files: Mapping[str, str], options: Mapping[str, Any]) -> Iterator[None]:
    """Make sure that every requested report file is written, however the block ends.

    ``files`` maps option names to paths, which are checked first; ``options`` has the task's option
    values. A report that the block does not write is filled with the reason why there is no result. Raises
    `UsageError` if a file can't be written.
    """
    # A dry run tests nothing, so it must not turn the last proof's files red.
    pending = PendingReports(
        {
            option: target
            for option, target in files.items()
            if not (options.get("dry_run") and option in output_files.PROOF_ONLY_OPTIONS)
            and (option, target) != ("timeline", STDOUT)
        }
    )
    token = PENDING_REPORTS.set(pending)
    try:
        output_files.wanted(**files)
        yield
    except BaseException as e:
        for problem in _write_pending_reports(task, pending, options, e):
            if str(problem) != str(e):
                e.add_note(str(problem))
        raise
    else:
        if problems := _write_pending_reports(task, pending, options, None):
            raise problems[0]
    finally:
        PENDING_REPORTS.reset(token)


def _write_pending_reports(
    task: str, pending: PendingReports, options: Mapping[str, Any], error: BaseException | None
) -> list[UsageError]:
    """Write the reason for the missing result to each unwritten report, and return the errors of files that
    can't be written."""
    if not pending.files:
        return []
    # Imported late: a run that has written its reports need not wait for these imports.
    from overweave.cli.report import no_result
    from overweave.remote.lock import Locked

    fleet = pending.fleet
    message, exit_code = get_message_and_exit_code(error) if error else (pending.note, 0)
    unanswered_hosts = find_unresponsive_hosts(error) if isinstance(error, OverweaveError) else {}
    failures = error.failures if isinstance(error, FleetError) else (error,)
    result = no_result.NoResult(
        task,
        message,
        exit_code,
        datetime.now(UTC),
        fleet.network.name if fleet else options.get("network") or _read_last_network_name(pending.files),
        fleet.names if fleet else (),
        dry_run=bool(options.get("dry_run")),
        locked=any(isinstance(failure, Locked) for failure in failures),
        missing=UnreachableHosts(tuple(unanswered_hosts), unanswered_hosts),
    )
    problems = []
    # Two options may name one file: that is the error then, and it is reported once.
    for target, option in {target: option for option, target in reversed(pending.files.items())}.items():
        formatter = no_result.FORMATTERS.get(option)
        if formatter:
            content = formatter(result)
        else:
            content = output_files.format_json(no_result.no_result_to_json(result) | pending.values)
        try:
            output_files.write_report(option, target, content)
        except UsageError as e:
            problems.append(e)
    return problems


def get_message_and_exit_code(error: BaseException) -> tuple[str, int]:
    """The message and the exit code with which the program ends."""
    if isinstance(error, OverweaveError):
        return str(error), error.exit_code
    if isinstance(error, Exit):
        return error.message or f"the task ended with exit code {error.code}", error.code
    if isinstance(error, KeyboardInterrupt):
        return "interrupted", Interrupted.exit_code
    return f"{type(error).__name__}: {error}", 1


def _read_last_network_name(files: Mapping[str, str]) -> str:
    """Return the network name in the previous run's Prometheus report, or else the default name. ``files``
    maps option names to report paths.

    With this name, a run that can't read its inventory can still set the network's metric to 0. Otherwise
    the series that alerts watch would vanish.
    """
    path = Path(files.get("prometheus", ""))
    with contextlib.suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - METRICS_TAIL_BYTES))
                if match := NETWORK_METRIC_PATTERN.search(file.read()):
                    return match[1].decode()
    return Network().name
