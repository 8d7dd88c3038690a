"""The timer that backs up the store on its host: its files, its last run, and the newest backup."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from datetime import UTC, datetime

from overweave.core.command import CommandResult, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import parse_properties, parse_uint
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.installed.boot_unit import build_file_queries, collect_existing_files
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER
from overweave.remote.facts.system.unit_state import STATE_PROPERTIES, parse_unit_state

from .backups import BACKUP_NAME_PATTERN, StoredBackup, parse_backup_name

UNIT = "overweave-backup.timer"
SERVICE = "overweave-backup.service"
FOLDER = f"{STATE_FOLDER}/backup"
SCRIPT = f"{FOLDER}/save-store.sh"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
SERVICE_FILE = f"/etc/systemd/system/{SERVICE}"
FILES = (SCRIPT, UNIT_FILE, SERVICE_FILE)
MAX_TIMESTAMP = 1 << 36
"""The latest plausible time in seconds since 1970, which is in the year 4147."""
_TIMER_STATE_SCRIPT = f"""\
[ -e "$1" ] || exit 0
date +%s
folder=$(sed -n 's|^ExecStart=/bin/sh [^ ]* \\([^ ]*\\) .*|\\1|p' "$1")
echo "$folder"
echo "$(ls "$folder" 2>/dev/null | grep -E "^$2\\$" | sort | tail -n 1)"
shift 2
systemctl show "$@" -p {STATE_PROPERTIES},LastTriggerUSec,InactiveEnterTimestampMonotonic,Result
"""
"""Prints the host's time, the backup folder, the newest backup and the state of the units.

Each program takes time, so the script ends at once on most hosts, which have no server of the store.
"""


@frozen
class BackupUnit:
    """The state of a host's systemd timer that backs up the cluster store.

    - ``files``: the text of each of the timer's files that exists, by path.
    - ``runs``: whether the timer is enabled and active.
    - ``failed``: whether the last backup job failed.
    - ``ended``: whether the timer has fired and a backup job has finished since the boot. Firing alone
      proves nothing, because a timer with ``Persistent=`` also reports its own start at boot that way.
    - ``folder``, ``newest``: the backup folder, and the latest backup in it.
    - ``now``: the time on the host's clock.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    runs: bool = False
    failed: bool = False
    ended: bool = False
    folder: str = ""
    newest: StoredBackup | None = None
    now: datetime | None = None


@define_question(
    query_script(_TIMER_STATE_SCRIPT, SERVICE_FILE, BACKUP_NAME_PATTERN, UNIT, SERVICE),
    *build_file_queries(FILES),
)
def question(summary: CommandResult, *files: CommandResult) -> BackupUnit:
    """Read the backup timer's files and state, and the newest backup, from a host."""
    now, folder, name, unit_states, *_ = [*summary.stdout.split("\n", 3), "", "", ""]
    timer, _, service = unit_states.partition("\n\n")
    timer_state = parse_unit_state(timer)
    timer_properties, service_properties = parse_properties(timer), parse_properties(service)
    seconds = parse_uint(now)
    return BackupUnit(
        files=collect_existing_files(FILES, files),
        runs=timer_state.enabled and timer_state.active,
        failed=service_properties.get("Result", "success") != "success",
        ended=timer_properties.get("LastTriggerUSec", "") not in ("", "0", "n/a")
        and bool(parse_uint(service_properties.get("InactiveEnterTimestampMonotonic", ""))),
        folder=folder,
        newest=parse_backup_name(name),
        now=None if seconds is None or seconds > MAX_TIMESTAMP else datetime.fromtimestamp(seconds, UTC),
    )
