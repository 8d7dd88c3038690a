"""The unit that lets the engine wait for the address that it advertises: its files on a host."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import CommandResult, query
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER

from .boot_unit import build_file_queries, collect_existing_files

UNIT = "overweave-address.service"
FOLDER = f"{STATE_FOLDER}/address"
SCRIPT = f"{FOLDER}/wait-for-address.sh"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
FILES = (SCRIPT, UNIT_FILE)
ENABLED_LINK = f"/etc/systemd/system/docker.service.wants/{UNIT}"


@frozen
class AddressUnit:
    """The state of the systemd unit that makes the Docker engine wait for its IP address.

    - ``files``: the text of each of the unit's files that exists, by path.
    - ``enabled``: whether the unit is set to run before the engine.
    """

    files: Mapping[str, str] = field(default_factory=dict)
    enabled: bool = False


@define_question(query("test", "-e", ENABLED_LINK), *build_file_queries(FILES))
def question(enabled: CommandResult, *files: CommandResult) -> AddressUnit:
    """Read the files of the systemd unit that makes Docker wait for the host's address, and whether it is
    enabled."""
    return AddressUnit(collect_existing_files(FILES, files), enabled.ok)
