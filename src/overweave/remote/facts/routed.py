"""A host's part of a routed network: its files, its agent, and what its kernel lacks."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field

from overweave.agent.records import parse
from overweave.agent.routed_config import Config, parse_config
from overweave.core.command import Result, Secret, query_file
from overweave.core.frozen import frozen
from overweave.core.printable import one_line

from .before import FOLDER as STATE_FOLDER
from .parsing import digests, properties, root_key
from .question import asks

NAME = "overweave-routed"
UNIT = f"{NAME}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
RUN_FOLDER = f"/run/{NAME}"
FOLDER = f"{STATE_FOLDER}/routed"
START, PROGRAM, CONFIG, KEY = (f"{FOLDER}/{name}" for name in ("start.sh", "agent.py", "config.json", "key"))
SUBNETS = f"{FOLDER}/tunnel.sed"
"""The tunnel edits its list of peers with this script, which adds their slices."""
FILES = (START, PROGRAM, CONFIG, SUBNETS, UNIT_FILE)


@frozen
class RoutedFacts:
    """``digests`` has the SHA-256 of each of `FILES` that exists. ``config`` and ``key`` are None if their
    file is missing or damaged. ``gaps`` says what the kernel lacks. ``unheard`` says, by the number of a
    peer's slice, why the agent does not hear it."""

    there: bool = False
    digests: Mapping[str, str] = field(default_factory=dict)
    config: Config | None = None
    key: Secret | None = None
    has_key_file: bool = False
    enabled: bool = False
    runs: bool = False
    gaps: tuple[str, ...] = ()
    unheard: Mapping[int, str] = field(default_factory=dict)

    def is_of(self, network: str) -> bool:
        """A host has at most one routed network."""
        return self.there and (self.config is None or self.config.network == network)


def config_of(text: str) -> Config | None:
    try:
        return parse_config(text)
    except ValueError:
        return None


def _unheard(text: str) -> dict[int, str]:
    try:
        return {int(number): one_line(why, 100) for number, why in parse(text)["unheard"].items()}
    except (ValueError, TypeError, LookupError, AttributeError):
        return {}


SETTINGS = query_file('head -c 1048576 "$1"', CONFIG)


# A host without one starts no process for these.
@asks(
    query_file('echo there; shift; sha256sum "$@" 2> /dev/null', FOLDER, *FILES),
    query_file('systemctl show "$2" -p UnitFileState,SubState', UNIT_FILE, UNIT),
    SETTINGS,
    query_file('stat -c "%a %u" "$1"; head -c 100 "$1"', KEY, private=True),
    query_file('sh "$1" check 2>&1 | head -c 8192', START),
    query_file('head -c 262144 "$1"', f"{RUN_FOLDER}/state.json"),
)
def question(
    listed: Result, shown: Result, config: Result, key: Result, gaps: Result, state: Result
) -> RoutedFacts:
    if not (listed.stdout or shown.stdout):
        return RoutedFacts()
    unit = properties(shown.stdout)
    return RoutedFacts(
        there=True,
        digests=digests(listed.stdout, FILES),
        config=config_of(config.stdout),
        key=root_key(key.stdout),
        has_key_file=bool(key.stdout),
        enabled=unit.get("UnitFileState") == "enabled",
        runs=unit.get("SubState") == "running",
        gaps=tuple(one_line(line, 200) for line in re.findall(r".+", gaps.stdout)),
        unheard=_unheard(state.stdout),
    )
