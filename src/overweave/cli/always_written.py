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
from overweave.core.not_asked import NotAsked, unanswered

from . import called_as, output_files
from .output_files import PENDING, STDOUT, Pending

FORMER_NETWORK = re.compile(rb'^overweave_(?:proof_green|check_seconds)\{network="([\w.-]+)"\}', re.MULTILINE)
TAIL = 4096
"""The metrics of the whole run are within so many bytes of the end of their file."""


@contextlib.contextmanager
def always_written(task: str, files: Mapping[str, str], options: Mapping[str, Any]) -> Iterator[None]:
    """Check the ``files`` before the block. Those that the block leaves unwritten get the reason instead of a
    result. Raises `UsageError` if a file can't be written."""
    # A dry run tests nothing, so it must not turn the last proof's files red.
    pending = Pending(
        {
            option: target
            for option, target in files.items()
            if not (options.get("dry_run") and option in output_files.OF_A_PROOF)
            and (option, target) != ("timeline", STDOUT)
        }
    )
    token = PENDING.set(pending)
    try:
        output_files.wanted(**files)
        yield
    except BaseException as e:
        for problem in _write_rest(task, pending, options, e):
            if str(problem) != str(e):
                e.add_note(str(problem))
        raise
    else:
        if problems := _write_rest(task, pending, options, None):
            raise problems[0]
    finally:
        PENDING.reset(token)


def _write_rest(
    task: str, pending: Pending, options: Mapping[str, Any], error: BaseException | None
) -> list[UsageError]:
    """Returns the errors of the files that can't be written."""
    if not pending.files:
        return []
    # Imported late: a run that has written its reports need not wait for these imports.
    from overweave.cli.report import no_result
    from overweave.remote.lock import Locked

    fleet = pending.fleet
    message, exit_code = _outcome(error) if error else (pending.note, 0)
    silent = unanswered(error) if isinstance(error, OverweaveError) else {}
    failures = error.failures if isinstance(error, FleetError) else (error,)
    result = no_result.NoResult(
        task,
        called_as.own(message),
        exit_code,
        datetime.now(UTC),
        fleet.network.name if fleet else options.get("network") or _former_network(pending.files),
        fleet.names if fleet else (),
        dry_run=bool(options.get("dry_run")),
        locked=any(isinstance(failure, Locked) for failure in failures),
        missing=NotAsked(tuple(silent), silent),
    )
    problems = []
    # Two options may name one file: that is the error then, and it is reported once.
    for target, option in {target: option for option, target in reversed(pending.files.items())}.items():
        draw = no_result.FORMATS.get(option)
        words = draw(result) if draw else output_files.as_json(no_result.as_data(result))
        try:
            output_files.write(option, target, words)
        except UsageError as e:
            problems.append(e)
    return problems


def _outcome(error: BaseException) -> tuple[str, int]:
    """The message and the exit code with which the program ends."""
    if isinstance(error, OverweaveError):
        return str(error), error.exit_code
    if isinstance(error, Exit):
        return error.message or f"the task ended with exit code {error.code}", error.code
    if isinstance(error, KeyboardInterrupt):
        return "interrupted", Interrupted.exit_code
    return f"{type(error).__name__}: {error}", 1


def _former_network(files: Mapping[str, str]) -> str:
    """The network of the last run's metrics. With a broken inventory, the series that an alert watches must
    become 0, not vanish."""
    path = Path(files.get("prometheus", ""))
    with contextlib.suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - TAIL))
                if found := FORMER_NETWORK.search(file.read()):
                    return found[1].decode()
    return Network().name
