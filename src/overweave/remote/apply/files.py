"""Writes and removes files and systemd units."""

from __future__ import annotations

from typing import assert_never

from overweave.core.command import Change, Secret, change_script
from overweave.remote.facts.before import PATH as RECORD_PATH
from overweave.remote.facts.credentials import MODE
from overweave.remote.steps import (
    RELOAD,
    InstallUnit,
    RecordBefore,
    RemoveFile,
    RemoveUnit,
    WriteFile,
    WriteSecret,
)
from overweave.remote.steps.files import FileStep

from .world import World

WRITE = """\
set -e
umask 022
[ -d "${1%/*}/" ] || mkdir -p -m "$3" "${1%/*}"
rm -f "$1.new"
(umask 077 && cat > "$1.new")
chmod "$2" "$1.new"
sync "$1.new" 2>/dev/null || true
mv "$1.new" "$1"
"""
REPLACE = """\
rm -f "$4"
systemctl daemon-reload
"""
"""For a drop-in with a new name: its engine may go on, and has it when somebody restarts it."""
REMOVE = """\
rm -f "$1" "$1.new" || exit
if [ "$2" ]; then rmdir "$(dirname "$1")" 2>/dev/null; fi
true
"""
ENABLE_UNIT = """\
set -e
umask 022
unit=$1
shift
while [ $# -gt 0 ]; do
  [ -d "${1%/*}" ] || mkdir -p "${1%/*}"
  printf %s "$2" > "$1.new"
  chmod 644 "$1.new"
  sync "$1.new" 2>/dev/null || true
  mv "$1.new" "$1"
  shift 2
done
systemctl --quiet --no-reload enable "$unit"
systemctl daemon-reload
"""
"""Arguments: the unit, then the path and the text of each of its files."""
START_UNIT = """\
case $unit in
*.timer)
  # systemd takes a timer whose calendar it can't read, and leaves that out.
  when=$(sed -n 's/^OnCalendar=//p' "/etc/systemd/system/$unit")
  systemd-analyze calendar "$when" > /dev/null 2>&1 || {
    echo "systemd reads no time out of '$when': \\`systemd-analyze calendar\\` on the host tries others"
    exit 1
  }
  systemctl restart "$unit"
  ;;
overweave-shim-*)
  systemctl restart "$unit" || {
    journalctl -u "$unit" -o cat -n 4 --no-pager 2>/dev/null
    exit 1
  }
  ;;
esac
"""
REMOVE_UNIT = """\
unit=$1 folder=$2
shift 2
systemctl --quiet --no-reload disable --now "$unit" 2>/dev/null
for file in "$@"; do
  # What a timer has started goes on without it.
  case $file in /etc/systemd/system/*) timeout 20 systemctl --quiet stop "${file##*/}" 2>/dev/null ;; esac
done
rm -f "$@" "/var/lib/systemd/timers/stamp-$unit" || exit
systemctl daemon-reload
for file in "$@"; do
  case $file in /etc/systemd/system/*) systemctl --quiet reset-failed "${file##*/}" 2>/dev/null ;; esac
done
[ ! "$folder" ] || rmdir "$folder" 2>/dev/null
true
"""


def change_of(step: FileStep) -> Change:
    """The one command that carries a step out."""
    match step:
        case RecordBefore():
            return _write(RECORD_PATH, step.before.text(), mode="600", folder_mode="700")
        case WriteFile(replaces=former) if former:
            return _write(step.path, step.content, former, then=REPLACE)
        case WriteFile():
            return _write(step.path, step.content)
        case WriteSecret():
            return _write(step.path, step.content, mode=MODE, then=RELOAD if step.reload else "")
        case RemoveFile():
            return change_script(REMOVE, step.path, "yes" if step.with_folder else "")
        case InstallUnit():
            words = (word for file in step.files.items() for word in file)
            return change_script(ENABLE_UNIT + START_UNIT, step.unit, *words)
        case RemoveUnit():
            return change_script(REMOVE_UNIT, step.unit, step.folder, *step.files)
        case _:
            assert_never(step)


def change_files(step: FileStep, world: World) -> None:
    world.writers[step.host].do(change_of(step))


def _write(
    path: str,
    content: str | Secret,
    *more: str,
    mode: str = "644",
    folder_mode: str = "755",
    then: str = "",
) -> Change:
    """Write a file atomically: a host that loses power halfway has the old file or the new one.

    ``then`` runs in the same command, so this process can't end between the two. Its arguments from ``$4`` on
    are ``more``.
    """
    stdin = content if isinstance(content, Secret) else content.encode()
    return change_script(f"{WRITE}{then}\n", path, mode, folder_mode, *more, stdin=stdin)
