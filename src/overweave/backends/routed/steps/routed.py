"""Steps on a host's part of a routed network."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.agent.runtime.fleet_keys import SPARE_KEYS_SUFFIX
from overweave.backends.routed.facts.routed import (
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
from overweave.core.command import Change, change_script
from overweave.core.frozen import frozen
from overweave.remote.steps.base import AgentUpdate, Removal
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.remedy import Phase, Remedy
from overweave.remote.steps.units import (
    StdinFile,
    add_temporary_paths,
    build_unit_install,
    make_unit_restore_record,
    render_unit_removal,
)
from overweave.remote.undo import UndoRecord, plan_file_backups

from .policy import REMOVE_GATE

_RESTART_SCRIPT = f"""\
# The agent tells systemd when the data path is up, and this waits for that.
start_unit restart {UNIT} 90
"""
_ALL_FILES = (*FILES, KEY, KEY + SPARE_KEYS_SUFFIX, POLICY, POLICY_REVISION_FILE)
_REMOVE_SCRIPT = f"""\
systemctl --quiet stop {UNIT} 2> /dev/null
[ ! -e {START} ] || sh {START} down || exit
{REMOVE_GATE}rm -rf {RUN_FOLDER}
{render_unit_removal(UNIT, FOLDER, add_temporary_paths(_ALL_FILES))}"""


@frozen
class RunRouted(AgentUpdate, FileStep):
    """Install or update the routed network's agent on a host, and restart it.

    Packets keep flowing during the restart, and DNS queries wait.

    - ``files``: the text of each of the agent's files, by path.
    - ``what``: a description of the host's part of the network, shown in the plan.
    - ``there``: whether the host already has the agent.
    """

    files: Mapping[str, str] = field(repr=False)
    what: str
    there: bool = False
    affects = ("parts", "tunnel")
    is_announced = True

    def __str__(self) -> str:
        return f"{'update' if self.there else 'install'} {UNIT}: {self.what}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.AGENTS, self.host, once=True)

    def change(self) -> Change:
        """Return the command that writes the files of the routed network's agent, and enables and restarts
        its service."""
        program = StdinFile(PROGRAM, self.files[PROGRAM])
        other_files = {path: text for path, text in self.files.items() if path != PROGRAM}
        return build_unit_install(UNIT, other_files, start=_RESTART_SCRIPT, stdin_file=program)

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores and restarts the previous agent of the routed network, or
        removes the agent if it is new."""
        if not self.there:
            return UndoRecord("file", _REMOVE_SCRIPT)
        return make_unit_restore_record(UNIT, FILES, "restart")

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        """Return the command that backs up the agent's files, and the script that deletes the backups on
        commit; None on a first installation."""
        return plan_file_backups(FILES) if self.there else None


@frozen
class RemoveRouted(Removal, FileStep):
    """Remove the routed agent from a host, with its routes, packet filters and files."""

    def __str__(self) -> str:
        return f"remove {UNIT}, with its routes and packet filters"

    def change(self) -> Change:
        """Return the command that stops the routed network's agent, and removes its routes, packet filters
        and files."""
        return change_script(_REMOVE_SCRIPT)
