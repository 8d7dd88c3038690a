"""Runs a restart of Docker under a lock of its own, for which the next run waits."""

from __future__ import annotations

from overweave.agent.model.labels import LOCK_PATH
from overweave.core.command import Change, CommandResult, change_script
from overweave.core.errors import CommandFailed
from overweave.core.protocols import Writer

_RESTART_WRAPPER_SCRIPT = """\
marker=$1
shift
[ ! -d "${marker%/*}" ] || exec flock -s -o "$marker" "$@"
exec "$@"
"""


def run_with_restart_lock(writer: Writer, change: Change) -> CommandResult:
    """Run a command that stops or restarts Docker, while holding a file lock on the host.

    The command goes on if this run dies. The lock then makes the next run wait for its end, because facts
    gathered during a restart are outdated at once.
    """
    try:
        return writer.do(
            change_script(_RESTART_WRAPPER_SCRIPT, f"{LOCK_PATH}.restart", *change.words, stdin=change.stdin)
        )
    except CommandFailed as e:
        raise CommandFailed(str(change), e.status, e.output, host=e.host) from e
