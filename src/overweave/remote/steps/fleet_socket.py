"""Steps on a host's fleet socket."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.agent.model.shared_containers import API_SOCKET, FEED_SOCKET
from overweave.core.command import Change
from overweave.core.frozen import frozen
from overweave.remote.facts.installed.monitor import FOLDER, SOCKET_FILES, SOCKET_NAME
from overweave.remote.undo import UndoRecord, plan_file_backups

from .base import AgentUpdate
from .context import StepContext
from .files import write_file
from .remedy import Phase, Remedy
from .units import (
    RemoveUnit,
    add_temporary_paths,
    build_unit_install,
    make_unit_restore_record,
    render_unit_removal,
)

SOCKET_UNIT, SERVER_UNIT = f"{SOCKET_NAME}.socket", f"{SOCKET_NAME}.service"
START_SCRIPT = f"""\
systemctl try-restart {SERVER_UNIT}
[ -S {API_SOCKET} ] && [ -S {FEED_SOCKET} ] || systemctl stop {SOCKET_UNIT}
systemctl start {SOCKET_UNIT}
"""
"""It keeps a socket that works, because running containers have that one mounted."""


def build_socket_removal(host: str, why: str) -> RemoveUnit:
    return RemoveUnit(host, why, SOCKET_UNIT, add_temporary_paths(SOCKET_FILES), FOLDER)


@frozen
class RunFleetSocket(AgentUpdate):
    """Write these ``files``, make sure that the socket listens, and have its server start anew."""

    files: Mapping[str, str] = field(default_factory=dict, repr=False)
    there: bool = True

    def __str__(self) -> str:
        return f"{'install' if not self.there else 'update' if self.files else 'restore'} {SOCKET_UNIT}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.MONITORS, self.host)

    def run(self, context: StepContext) -> None:
        changes = [
            *(write_file(*file) for file in self.files.items()),
            build_unit_install(SOCKET_UNIT, {}, start=START_SCRIPT),
        ]
        list(context.writers[self.host].do_all(changes))

    def undo(self) -> UndoRecord:
        if self.there:
            return make_unit_restore_record(SERVER_UNIT, SOCKET_FILES, "try-restart")
        return UndoRecord("file", render_unit_removal(SOCKET_UNIT, FOLDER, add_temporary_paths(SOCKET_FILES)))

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        return plan_file_backups(SOCKET_FILES) if self.there else None
