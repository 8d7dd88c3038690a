"""Writes and removes files and systemd units."""

from __future__ import annotations

from overweave.core.command import Secret, change_script
from overweave.core.protocols import Writer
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


def record_before(step: RecordBefore, world: World) -> None:
    _write(world.writers[step.host], RECORD_PATH, step.before.text(), mode="600", folder_mode="700")


def write_file(step: WriteFile, world: World) -> None:
    if step.replaces:
        _write(world.writers[step.host], step.path, step.content, step.replaces, then=REPLACE)
    else:
        _write(world.writers[step.host], step.path, step.content)


def write_secret(step: WriteSecret, world: World) -> None:
    then = RELOAD if step.reload else ""
    _write(world.writers[step.host], step.path, step.content, mode=MODE, then=then)


def remove_file(step: RemoveFile, world: World) -> None:
    folder = "yes" if step.with_folder else ""
    world.writers[step.host].do(change_script(REMOVE, step.path, folder))


def install_unit(step: InstallUnit, world: World) -> None:
    words = (word for file in step.files.items() for word in file)
    world.writers[step.host].do(change_script(ENABLE_UNIT + START_UNIT, step.unit, *words))


def remove_unit(step: RemoveUnit, world: World) -> None:
    world.writers[step.host].do(change_script(REMOVE_UNIT, step.unit, step.folder, *step.files))


def _write(
    writer: Writer,
    path: str,
    content: str | Secret,
    *more: str,
    mode: str = "644",
    folder_mode: str = "755",
    then: str = "",
) -> None:
    """Write a file atomically: a host that loses power halfway has the old file or the new one.

    ``then`` runs in the same command, so this process can't end between the two. Its arguments from ``$4`` on
    are ``more``.
    """
    stdin = content if isinstance(content, Secret) else content.encode()
    writer.do(change_script(f"{WRITE}{then}\n", path, mode, folder_mode, *more, stdin=stdin))
