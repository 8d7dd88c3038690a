"""Installs and removes systemd units. A step describes its unit to `build_unit_install`.

Where the host decides whether it needs a unit, its script calls the same shell function, `INSTALL_UNIT`. Only
the unit that rolls back at boot is apart: it is written with the undo records, without a reload of systemd.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from dataclasses import field
from posixpath import basename

from overweave.core.command import Change, Secret, change_script
from overweave.core.frozen import frozen
from overweave.core.render import read_bundled_script
from overweave.remote.undo import UndoRecord, render_restore_files, render_rewrite_files

from .base import Removal
from .context import StepContext
from .files import FileStep, write_file
from .unit_start import START_UNIT

INSTALL_UNIT = read_bundled_script("remote/install-unit.sh")
"""Defines the shell function ``install_unit UNIT PATH TEXT...``."""
_START_AT_ONCE = """\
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
overweave-shim-*) start_unit restart "$unit" 300 ;;
esac
"""
START_TUNING = f'{START_UNIT}start_unit start "$1" 300'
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
_UNDO_INSTALL_SCRIPT = """\
systemctl --quiet disable {unit} 2> /dev/null
# One that is stopped at its work has failed, and stays so without its file.
timeout 20 systemctl --quiet stop {units} 2> /dev/null
rm -f {files} /var/lib/systemd/timers/stamp-{unit}
rmdir {folder} 2> /dev/null
systemctl daemon-reload
systemctl --quiet reset-failed {units} 2> /dev/null
true
"""


@frozen
class StdinFile:
    """A file that is sent by standard input, because it is secret or too large for a command line."""

    path: str
    content: str | Secret = field(repr=False)
    mode: str = "644"


def build_unit_install(
    unit: str, files: Mapping[str, str], *, start: str, stdin_file: StdinFile | None = None
) -> Change:
    """Return the command that writes a unit's ``files`` (text by path) atomically, enables it and starts it.

    ``stdin_file`` is written first. ``start`` is shell code that runs last, under ``set -e``. It can use
    ``$unit`` and ``start_unit VERB UNIT SECONDS``.
    """
    script = f'set -e\numask 022\n{INSTALL_UNIT}{START_UNIT}unit=$1\ninstall_unit "$@"\n{start}'
    arguments = (unit, *(word for file in files.items() for word in file))
    if stdin_file is None:
        return change_script(script, *arguments)
    # The first three arguments are those of `write_file` itself.
    return write_file(
        stdin_file.path, stdin_file.content, *arguments, mode=stdin_file.mode, then=f"shift 3\n{script}"
    )


def add_temporary_paths(paths: Iterable[str]) -> tuple[str, ...]:
    """Return each path followed by the temporary file that an interrupted write leaves."""
    return tuple(name for path in paths for name in (path, f"{path}.new"))


def _render_disabling(paths: Iterable[str]) -> str:
    """Return shell code that disables the units among some files, which are about to be deleted."""
    units = (basename(path) for path in paths if path.startswith("/etc/systemd/system/"))
    return "".join(f"systemctl --quiet --no-reload disable {shlex.quote(unit)} || true\n" for unit in units)


def render_unit_removal(unit: str, folder: str, files: Iterable[str]) -> str:
    """Return shell code that stops and disables a systemd unit, and deletes its ``files``, and ``folder`` if
    that is then empty. It is for a rollback or a longer script."""
    return f"set -- {shlex.join((unit, folder, *files))}\n{REMOVE_UNIT}"


def make_unit_restore_record(unit: str, files: tuple[str, ...], verb: str) -> UndoRecord:
    """Return the rollback script that restores a systemd unit's backed-up ``files``, and queues ``systemctl
    VERB`` for it."""
    return UndoRecord("service", f"{render_restore_files(files)}systemctl --no-block {verb} {unit}\n")


@frozen
class InstallUnit(FileStep):
    """Write the files of a systemd unit, and enable the unit.

    - ``files``: the text of each file to write, by path.
    - ``previous``: the text of each file that exists now, by path; empty if the unit is new. Files that are
      no longer wanted are removed.
    - ``folder``: a folder that holds only this unit's files, and is removed if a new unit is rolled back; ""
      for none.
    - ``daemon``: a unit among the files that runs all the time, and is restarted with them; "" for none.
    """

    unit: str
    files: Mapping[str, str] = field(repr=False)
    previous: Mapping[str, str] = field(repr=False)
    folder: str = ""
    daemon: str = field(default="", kw_only=True)
    affects = ("boot", "address_unit", "mtu_probing", "notes", "drop_in_folder", "parts")

    def __str__(self) -> str:
        return f"{'change' if self.previous else 'install'} {self.unit}"

    def change(self) -> Change:
        """Return the command that writes the unit's files, enables the unit, and deletes obsolete files."""
        start = _START_AT_ONCE
        if obsolete := sorted(self.previous.keys() - self.files.keys()):
            # If the unit is running its former script, that would miss them.
            start += _render_disabling(obsolete)
            start += f'rm -f {shlex.join(obsolete)}\nsystemctl --no-block try-restart "$unit"\n'
        if self.daemon:
            start += f"systemctl --no-block restart {self.daemon}\n"
        return build_unit_install(self.unit, self.files, start=start)

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores the unit's previous files, or removes the unit if it is
        new."""
        if self.previous:
            new_files = sorted(self.files.keys() - self.previous.keys())
            remove = f"{_render_disabling(new_files)}rm -f {shlex.join(new_files)}\n" if new_files else ""
            script = render_rewrite_files(self.previous) + remove
            if self.daemon in map(basename, new_files):
                script = f"timeout 20 systemctl --quiet stop {self.daemon} 2> /dev/null || true\n{script}"
            elif self.daemon:
                script += f"systemctl --no-block try-restart {self.daemon}\n"
            return UndoRecord("file", script + "true\n")
        files = shlex.join(add_temporary_paths(self.files))
        unit_names = [basename(path) for path in self.files if path.startswith("/etc/systemd/system/")]
        units = shlex.join(dict.fromkeys([self.unit, *unit_names]))
        return UndoRecord(
            "file", _UNDO_INSTALL_SCRIPT.format(unit=self.unit, units=units, files=files, folder=self.folder)
        )


@frozen
class RemoveUnit(Removal, FileStep):
    """Stop and disable a systemd unit, and delete its files.

    - ``files``: the paths of the files to delete.
    - ``folder``: a folder to remove as well, if it is then empty; "" for none.
    """

    unit: str
    files: tuple[str, ...]
    folder: str = ""

    def __str__(self) -> str:
        return f"remove {self.unit}"

    def change(self) -> Change:
        """Return the command that stops and disables the unit, and deletes its files."""
        return change_script(REMOVE_UNIT, self.unit, self.folder, *self.files)


@frozen
class TuneLink(InstallUnit):
    """Install and start a systemd unit that tunes a network interface with ``command``, now and at each boot.

    The unit restores the former settings when it stops, so removing it also rolls this step back.
    """

    command: str = ""

    def __str__(self) -> str:
        return f"run `{self.command}`, now and at each boot ({self.unit})"

    def run(self, context: StepContext) -> None:
        """Install the systemd unit that tunes the network interface, and start it."""
        super().run(context)
        context.do(self.host, change_script(START_TUNING, self.unit))
