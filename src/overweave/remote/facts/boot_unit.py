"""The unit that completes each start of the engine: its files on a host, and whether systemd starts it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field

from overweave.core.command import Query, Result, query, query_file
from overweave.core.frozen import frozen

from .before import FOLDER as STATE_FOLDER
from .parsing import properties
from .question import asks

UNIT = "overweave-boot.service"
FOLDER = f"{STATE_FOLDER}/boot"
SCRIPT = f"{FOLDER}/finish-boot.sh"
GOSSIP = f"{FOLDER}/boot-gossip.py"
FORMER_GOSSIP = f"{FOLDER}/boot-gossip.pl"
"""Earlier releases installed it."""
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
FILES = (SCRIPT, GOSSIP, FORMER_GOSSIP, UNIT_FILE)
LIMIT = 1 << 17
"""How many bytes of a file are read. Those of Overweave have up to 25 KB."""


def file_queries(paths: Sequence[str]) -> tuple[Query, ...]:
    return tuple(query_file('head -c "$2" "$1"', path, str(LIMIT)) for path in paths)


def files_there(paths: Sequence[str], results: Sequence[Result]) -> dict[str, str]:
    """The text of each file that exists, by path, from the answers to `file_queries`."""
    return {path: result.stdout for path, result in zip(paths, results, strict=True) if result.stdout}


@frozen
class BootUnit:
    """``files`` has the text of each file that exists, by path. ``failed``: the unit's last run gave up.
    ``running``: it is still at work."""

    files: Mapping[str, str] = field(default_factory=dict)
    enabled: bool = False
    failed: bool = False
    running: bool = False


@asks(query("systemctl", "show", UNIT, "-p", "UnitFileState,ActiveState"), *file_queries(FILES))
def question(shown: Result, *files: Result) -> BootUnit:
    state = properties(shown.stdout)
    return BootUnit(
        files_there(FILES, files),
        state.get("UnitFileState") == "enabled",
        state.get("ActiveState") == "failed",
        state.get("ActiveState") == "active",
    )
