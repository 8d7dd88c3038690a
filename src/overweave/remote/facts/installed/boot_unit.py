"""The units that start what Docker gives up on: their files on a host, and their states."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field

from overweave.core.command import CommandResult, Query, query, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import parse_properties
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER
from overweave.remote.facts.system.unit_state import STATE_PROPERTIES, parse_unit_state

UNIT = "overweave-boot.service"
FOLDER = f"{STATE_FOLDER}/boot"
SCRIPT = f"{FOLDER}/finish-boot.sh"
GOSSIP_SCRIPT = f"{FOLDER}/boot-gossip.py"
FORMER_GOSSIP_SCRIPT = f"{FOLDER}/boot-gossip.pl"
"""The Perl script that earlier releases installed."""
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
PREPARE_UNIT = "overweave-prepare.service"
"""In a swarm, the part that runs before the engine."""
PREPARE_FILE, ADDRESS_SCRIPT = f"/etc/systemd/system/{PREPARE_UNIT}", f"{FOLDER}/pinned-addresses.py"
ADDRESS_NOTES = f"{FOLDER}/free-addresses.json"
RESTART_UNIT = "overweave-restart.service"
"""The part that goes on for as long as the engine runs. A routed network has only this one."""
RESTART_FILE, KEPT_DOWN = f"/etc/systemd/system/{RESTART_UNIT}", f"{FOLDER}/kept-down"
RESTART_FILES = (SCRIPT, ADDRESS_SCRIPT, RESTART_FILE)
FILES = (SCRIPT, GOSSIP_SCRIPT, FORMER_GOSSIP_SCRIPT, UNIT_FILE, ADDRESS_SCRIPT, PREPARE_FILE, RESTART_FILE)
MAX_FILE_BYTES = 1 << 17
"""How many bytes of a file are read. Those of Overweave have up to 25 KB."""


def build_file_queries(paths: Sequence[str]) -> tuple[Query, ...]:
    """Build a query for the text of each file."""
    return tuple(query_file('head -c "$2" "$1"', path, str(MAX_FILE_BYTES)) for path in paths)


def collect_existing_files(paths: Sequence[str], results: Sequence[CommandResult]) -> dict[str, str]:
    """Return the text of each file that exists, by path, from the results of `build_file_queries`."""
    return {path: result.stdout for path, result in zip(paths, results, strict=True) if result.stdout}


@frozen
class BootUnit:
    """The state of overweave-boot.service, which starts the containers that Docker gave up on after a reboot.

    - ``files``: the text of each of the unit's files that exists, by path.
    - ``failed``: whether the unit's last run gave up.
    - ``running``: whether the unit is still at work.
    - ``is_restart_stopped``: whether overweave-restart.service is installed, and does not run.
    - ``is_restart_shared``: whether another network's unit wants that, too.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    enabled: bool = False
    failed: bool = False
    running: bool = False
    is_restart_stopped: bool = False
    is_restart_shared: bool = False
    is_restart_enabled: bool = False

    @property
    def serves_overlay(self) -> bool:
        """Whether there are more files than those of overweave-restart.service."""
        return bool(self.files.keys() - {*RESTART_FILES})


@define_question(
    query("systemctl", "show", UNIT, "-p", STATE_PROPERTIES),
    query_file('systemctl show "$2" -p ActiveState,UnitFileState,WantedBy', RESTART_FILE, RESTART_UNIT),
    *build_file_queries(FILES),
)
def question(unit_state: CommandResult, restart_state: CommandResult, *files: CommandResult) -> BootUnit:
    """Read the files and the systemd state of overweave-boot.service."""
    state, restart = parse_unit_state(unit_state.stdout), parse_properties(restart_state.stdout)
    return BootUnit(
        collect_existing_files(FILES, files),
        state.enabled,
        state.failed,
        state.active,
        restart.get("ActiveState") in ("inactive", "failed"),
        bool({*restart.get("WantedBy", "").split()} - {UNIT, "docker.service"}),
        restart.get("UnitFileState") == "enabled",
    )
