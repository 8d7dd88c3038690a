"""Processes that outlive the command that started them, and that a later command can identify for certain."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from .shell import ENVIRONMENT
from .waiting import wait_for

# Standard input is the lab's lock: `lab.down` waits for it until this process is recorded.
START_SCRIPT = """\
set -eu
record=$1
shift
echo "$$ $(cut -d ' ' -f 22 /proc/$$/stat)" > "$record.new"
mv "$record.new" "$record"
exec < /dev/null
exec "$@"
"""


def start_detached(
    record: Path,
    argv: tuple[str, ...],
    *,
    log: Path,
    lock: int,
    environment: Mapping[str, str] = ENVIRONMENT,
) -> None:
    """Start a program in its own session, and return once its PID and start time are in the file ``record``.

    ``log`` gets its output. The lock with the descriptor ``lock`` is held until that PID file is written,
    even if this process is killed meanwhile.
    """
    record.unlink(missing_ok=True)
    with log.open("ab") as output:
        subprocess.run(
            ("setsid", "--fork", "sh", "-c", START_SCRIPT, "sh", str(record), *argv),
            stdin=lock,
            stdout=output,
            stderr=output,
            env=environment,
            check=True,
        )
    # Without the record, a rollback would not find the process, and it would go on to boot a host.
    wait_for(record.exists, 30, f"the record {record} of a new process")


def read_live_pid(record: Path) -> int:
    """Return the pid in ``record`` if that process still runs, else 0. The start time distinguishes it from a
    later process with the same pid."""
    try:
        pid, start_time = record.read_text().split()
        # The name in parentheses may contain any characters.
        state, *fields = Path("/proc", pid, "stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return int(pid) if fields[18] == start_time and state not in "ZX" else 0


def kill(pid: int) -> None:
    """Kill a process. No error if it has already ended."""
    if pid <= 1:
        raise ValueError(f"{pid} is not the id of a single process")
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
