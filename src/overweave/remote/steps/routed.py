"""Steps on a host's part of a routed network."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.agent.fleet_keys import SPARE
from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.remote.facts.routed import (
    FILES,
    FOLDER,
    KEY,
    POLICY,
    PROGRAM,
    REVISION,
    RUN_FOLDER,
    START,
    UNIT,
)
from overweave.remote.undo import UndoRecord, files_aside, files_back

from .base import Removal
from .files import ENABLE_UNIT, REMOVE_UNIT, FileStep, write_file
from .policy import REMOVE_GATE
from .unit_start import START_UNIT

_RESTART = f"""\
# The agent tells systemd when the data path is up, and this waits for that.
{START_UNIT}start_unit restart {UNIT} 90
"""
_ALL_FILES = (*FILES, KEY, KEY + SPARE, POLICY, REVISION)
_REMOVE = f"""\
systemctl --quiet stop {UNIT} 2> /dev/null
[ ! -e {START} ] || sh {START} down || exit
{REMOVE_GATE}rm -rf {RUN_FOLDER}
set -- {UNIT} {FOLDER} {" ".join(f"{path} {path}.new" for path in _ALL_FILES)}
{REMOVE_UNIT}"""


@frozen
class RunRouted(FileStep):
    """Write the agent's ``files`` (text by path), and start it again. Packets go on meanwhile, and
    questions wait. ``there``: the host has the agent already. ``what`` describes the host's part."""

    files: Mapping[str, str] = field(repr=False)
    what: str
    there: bool = False

    def __str__(self) -> str:
        return f"{'update' if self.there else 'install'} {UNIT}: {self.what}"

    def change(self) -> Change:
        # By standard input: the program is too large for a command line.
        others = (word for file in self.files.items() if file[0] != PROGRAM for word in file)
        return write_file(
            PROGRAM, self.files[PROGRAM], UNIT, *others, then=f"shift 3\n{ENABLE_UNIT}{_RESTART}"
        )

    def undo(self) -> UndoRecord:
        if not self.there:
            return UndoRecord("file", _REMOVE)
        return UndoRecord("service", f"{files_back(FILES)}systemctl --no-block restart {UNIT}\n")

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        return files_aside(FILES) if self.there else None


@frozen
class RemoveRouted(Removal, FileStep):
    def __str__(self) -> str:
        return f"remove {UNIT}, with its routes and packet filters"

    def change(self) -> Change:
        return change_script(_REMOVE)
