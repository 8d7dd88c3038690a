"""The unit that lets the engine wait for the address that it advertises: its files on a host."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import Result, query
from overweave.core.frozen import frozen

from .before import FOLDER as STATE_FOLDER
from .boot_unit import file_queries, files_there
from .question import asks

UNIT = "overweave-address.service"
FOLDER = f"{STATE_FOLDER}/address"
SCRIPT = f"{FOLDER}/wait-for-address.sh"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
FILES = (SCRIPT, UNIT_FILE)
ENABLED = f"/etc/systemd/system/docker.service.wants/{UNIT}"


@frozen
class AddressUnit:
    """``files`` has the text of each file that exists, by path. ``enabled``: it runs before the engine."""

    files: Mapping[str, str] = field(default_factory=dict)
    enabled: bool = False


@asks(query("test", "-e", ENABLED), *file_queries(FILES))
def question(enabled: Result, *files: Result) -> AddressUnit:
    return AddressUnit(files_there(FILES, files), enabled.ok)
