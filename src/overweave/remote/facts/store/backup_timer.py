"""The timer that backs up the store on its host: its files, its last run, and the newest backup."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from datetime import UTC, datetime

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.before import FOLDER as STATE_FOLDER
from overweave.remote.facts.boot_unit import file_queries, files_there
from overweave.remote.facts.parsing import number, properties
from overweave.remote.facts.question import asks

from .backups import NAME, StoredBackup, parse_name

UNIT = "overweave-backup.timer"
SERVICE = "overweave-backup.service"
FOLDER = f"{STATE_FOLDER}/backup"
SCRIPT = f"{FOLDER}/save-store.sh"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
SERVICE_FILE = f"/etc/systemd/system/{SERVICE}"
FILES = (SCRIPT, UNIT_FILE, SERVICE_FILE)
LATEST = 1 << 36
"""In seconds, in the year 4147. A later time can't be right."""
_SCRIPT = """\
[ -e "$1" ] || exit 0
date +%s
folder=$(sed -n 's|^ExecStart=/bin/sh [^ ]* \\([^ ]*\\) .*|\\1|p' "$1")
echo "$folder"
echo "$(ls "$folder" 2>/dev/null | grep -E "^$2\\$" | sort | tail -n 1)"
shift 2
systemctl show "$@" -p UnitFileState,ActiveState,LastTriggerUSec,InactiveEnterTimestampMonotonic,Result
"""
"""Each program takes time, so the script ends at once on most hosts, which have no server of the store."""


@frozen
class BackupUnit:
    """The backup timer of a host.

    - ``files`` has the text of each file that exists, by path.
    - ``runs``: systemd starts the timer at every boot, and the timer is active now.
    - ``failed``: the last run made no backup.
    - ``ended``: the timer started a run, and a run ended since the boot. Both are needed, because a timer
      with ``Persistent=`` counts its own start at a boot as a run.
    - ``folder`` has the backups, and ``newest`` is the last one there.
    - ``now`` is the host's own time.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    runs: bool = False
    failed: bool = False
    ended: bool = False
    folder: str = ""
    newest: StoredBackup | None = None
    now: datetime | None = None


@asks(query_script(_SCRIPT, SERVICE_FILE, NAME, UNIT, SERVICE), *file_queries(FILES))
def question(about: Result, *files: Result) -> BackupUnit:
    now, folder, name, shown, *_ = [*about.stdout.split("\n", 3), "", "", ""]
    timer, _, service = shown.partition("\n\n")
    timer_state, service_state = properties(timer), properties(service)
    seconds = number(now)
    return BackupUnit(
        files=files_there(FILES, files),
        runs=timer_state.get("UnitFileState") == "enabled" and timer_state.get("ActiveState") == "active",
        failed=service_state.get("Result", "success") != "success",
        ended=timer_state.get("LastTriggerUSec", "") not in ("", "0", "n/a")
        and bool(number(service_state.get("InactiveEnterTimestampMonotonic", ""))),
        folder=folder,
        newest=parse_name(name),
        now=None if seconds is None or seconds > LATEST else datetime.fromtimestamp(seconds, UTC),
    )
