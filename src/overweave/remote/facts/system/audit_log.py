"""Reads and merges the audit logs of hosts. Their text is not trusted, like everything from a host."""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from overweave.core.command import CommandResult, Query, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Reader
from overweave.remote.audit import (
    BEGIN,
    BROKEN_OFF,
    END,
    FILE,
    FOLDER,
    MAX_LINE_BYTES,
    MAX_ROTATED_FILES,
    STEP,
)

TAIL_BYTES = 1 << 20
"""How many bytes of a host's log are read. They hold some 3000 steps."""

READ_SCRIPT = """\
n=$3
{
    while [ "$n" -gt 0 ]; do
        cat "$1.$n"
        n=$((n - 1))
    done
    cat "$1"
} 2>/dev/null | grep -aF -e "$2" | tail -c "$4"
true
"""


@frozen
class AuditEntry:
    """One line of a host's audit log: the beginning, a step or the end of an Overweave run.

    - ``run``: the run's ID.
    - ``came_from``: the address from which the run connected to the host.
    - ``plan``: the digest of the run's plan.
    - ``about``: the description of the step.
    - ``outcome``: the result. For a run that never ended, `parse_audit_log` adds an `END` entry with the
      outcome `BROKEN_OFF`.
    - ``seconds``: the duration; None if the line has none.
    """

    host: str
    time: datetime
    run: str
    kind: str
    task: str = ""
    who: str = ""
    sudo_user: str = ""
    came_from: str = ""
    version: str = ""
    plan: str = ""
    steps: tuple[str, ...] = ()
    about: str = ""
    outcome: str = ""
    seconds: float | None = None
    error: str = ""


@frozen
class AuditLog:
    """The parsed audit log of one host.

    - ``broken``: the beginning of each line that Overweave did not write.
    - ``cut``: whether the log has older lines, which were not read.
    """

    entries: tuple[AuditEntry, ...]
    broken: tuple[str, ...] = ()
    cut: bool = False


def build_audit_log_queries(run: str = "") -> tuple[Query, ...]:
    """Build the queries that read a host's audit log: all lines, or those of one run."""
    wanted = f'"run": {json.dumps(run)}' if run else ""
    return (query_script(READ_SCRIPT, f"{FOLDER}/{FILE}", wanted, str(MAX_ROTATED_FILES), str(TAIL_BYTES)),)


def read_audit_log(reader: Reader, run: str = "") -> AuditLog:
    """Read a host's audit log, or only the lines of one run. Raises `ConnectionProblem` if the host can't be
    reached."""
    (answer,) = reader.ask(*build_audit_log_queries(run))
    return parse_audit_log(reader.host.name, answer)


def parse_audit_log(host: str, result: CommandResult) -> AuditLog:
    """Parse a host's audit log in the order of the file, and append a `BROKEN_OFF` end entry for each run
    that never finished."""
    text = result.stdout
    # Bytes that are no text were replaced by longer characters, so this is at least the size that was sent.
    cut = len(text.encode(errors="replace")) >= TAIL_BYTES
    lines = text.split("\n")
    if cut:
        del lines[0]
    entries, broken = [], []
    for line in lines:
        entry = _parse_entry(host, line)
        if entry is not None:
            entries.append(entry)
        elif line.strip():
            broken.append(to_safe_line(line, 60))
    return AuditLog((*entries, *_make_missing_end_entries(entries)), tuple(broken), cut)


def merge_audit_logs(logs: Iterable[AuditLog]) -> list[AuditEntry]:
    """Return the entries of all logs sorted by time. Those of one host that have the same time keep their
    order."""
    return sorted((entry for log in logs for entry in log.entries), key=lambda entry: entry.time)


def _make_missing_end_entries(entries: Iterable[AuditEntry]) -> list[AuditEntry]:
    """Return a `BROKEN_OFF` end entry for each run that began and never ended."""
    open_runs: dict[str, AuditEntry] = {}
    for entry in entries:
        if entry.kind == END:
            open_runs.pop(entry.run, None)
        elif entry.kind == BEGIN or entry.run in open_runs:
            open_runs[entry.run] = entry
    return [
        replace(last, kind=END, outcome=BROKEN_OFF, about="", steps=(), seconds=None, error="")
        for last in open_runs.values()
    ]


def _parse_entry(host: str, line: str) -> AuditEntry | None:
    try:
        raw = json.loads(line)
        time = datetime.fromisoformat(_get_text_field(raw, "time")).astimezone(UTC)
    except (ValueError, OverflowError, RecursionError, AttributeError):
        return None
    kind, run = _get_text_field(raw, "kind"), _get_text_field(raw, "run")
    if kind not in (BEGIN, STEP, END) or not run:
        return None
    steps = raw.get("steps")
    seconds = raw.get("seconds")
    return AuditEntry(
        host=host,
        time=time,
        run=run,
        kind=kind,
        task=_get_text_field(raw, "task"),
        who=_get_text_field(raw, "who"),
        sudo_user=_get_text_field(raw, "sudo_user"),
        came_from=_get_text_field(raw, "from"),
        version=_get_text_field(raw, "version"),
        plan=_get_text_field(raw, "plan"),
        steps=tuple(to_safe_line(s, MAX_LINE_BYTES) for s in steps[:MAX_LINE_BYTES])
        if isinstance(steps, list)
        else (),
        about=_get_text_field(raw, "step"),
        outcome=_get_text_field(raw, "outcome"),
        seconds=_parse_seconds(seconds),
        error=_get_text_field(raw, "error"),
    )


def _get_text_field(raw: Mapping[str, Any], key: str) -> str:
    value = raw.get(key, "")
    return to_safe_line(value, MAX_LINE_BYTES) if isinstance(value, str) else ""


def _parse_seconds(value: object) -> float | None:
    """Return a JSON duration as a float; None unless it is a finite number."""
    if not isinstance(value, int | float) or isinstance(value, bool):
        return None
    try:
        return float(value) if math.isfinite(value) else None
    except OverflowError:
        return None
