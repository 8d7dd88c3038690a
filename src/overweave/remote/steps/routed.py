"""Steps on a host's part of a routed network."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.agent.runtime.fleet_keys import SPARE_KEYS_SUFFIX
from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.remote.facts.installed.routed import (
    FILES,
    FOLDER,
    KEY,
    POLICY,
    POLICY_REVISION_FILE,
    PROGRAM,
    RUN_FOLDER,
    START,
    UNIT,
)
from overweave.remote.undo import UndoRecord, plan_file_backups, render_restore_files

from .base import Removal
from .files import ENABLE_UNIT, REMOVE_UNIT, FileStep, write_file
from .policy import REMOVE_GATE
from .unit_start import START_UNIT

_RESTART_SCRIPT = f"""\
# The agent tells systemd when the data path is up, and this waits for that.
{START_UNIT}start_unit restart {UNIT} 90
"""
_ALL_FILES = (*FILES, KEY, KEY + SPARE_KEYS_SUFFIX, POLICY, POLICY_REVISION_FILE)
_REMOVE_SCRIPT = f"""\
systemctl --quiet stop {UNIT} 2> /dev/null
[ ! -e {START} ] || sh {START} down || exit
{REMOVE_GATE}rm -rf {RUN_FOLDER}
set -- {UNIT} {FOLDER} {" ".join(f"{path} {path}.new" for path in _ALL_FILES)}
{REMOVE_UNIT}"""


@frozen
class RunRouted(FileStep):
    """Write the routed agent's ``files`` (text by path), and restart it. Packets keep flowing meanwhile, and
    DNS queries wait.

    ``there`` is true if the host has the agent already. ``what`` describes the host's part of the network.
    """

    files: Mapping[str, str] = field(repr=False)
    what: str
    there: bool = False

    def __str__(self) -> str:
        return f"{'update' if self.there else 'install'} {UNIT}: {self.what}"

    def change(self) -> Change:
        # By standard input: the program is too large for a command line.
        other_files = (word for file in self.files.items() if file[0] != PROGRAM for word in file)
        return write_file(
            PROGRAM, self.files[PROGRAM], UNIT, *other_files, then=f"shift 3\n{ENABLE_UNIT}{_RESTART_SCRIPT}"
        )

    def undo(self) -> UndoRecord:
        if not self.there:
            return UndoRecord("file", _REMOVE_SCRIPT)
        return UndoRecord("service", f"{render_restore_files(FILES)}systemctl --no-block restart {UNIT}\n")

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        return plan_file_backups(FILES) if self.there else None


@frozen
class RemoveRouted(Removal, FileStep):
    """Remove the routed agent from a host, with its routes, packet filters and files."""

    def __str__(self) -> str:
        return f"remove {UNIT}, with its routes and packet filters"

    def change(self) -> Change:
        return change_script(_REMOVE_SCRIPT)
