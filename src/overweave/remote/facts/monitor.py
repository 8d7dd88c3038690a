"""The monitor on a host: its files, what it was set up with, and whether it runs."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field

from overweave.agent.records import Settings, is_ip, parse
from overweave.core.command import Result, Secret, query_file
from overweave.core.frozen import frozen
from overweave.core.model import FOLDER_PATTERN, OWN_ADDRESS, Monitor
from overweave.core.printable import one_line

from .before import FOLDER as STATE_FOLDER
from .parsing import digests, properties, root_key
from .question import asks

NAME = "overweave-monitor"
"""In the journal, and of its folder in /run."""
UNIT = f"{NAME}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
RUN_FOLDER = f"/run/{NAME}"
FOLDER = f"{STATE_FOLDER}/monitor"
START, PROGRAM, CONFIG = f"{FOLDER}/start.sh", f"{FOLDER}/monitor.py", f"{FOLDER}/config.json"
OPTIONS = f"{FOLDER}/options.json"
"""What the inventory said of the monitor, for later runs that say nothing."""
OPTION_KEYS = ("address", "port", "textfile", "peer_port")
KEY = f"{FOLDER}/key"
FILES = (START, PROGRAM, CONFIG, OPTIONS, UNIT_FILE)


@frozen
class MonitorFacts:
    """``digests`` has the SHA-256 of each of `FILES` that exists. ``options`` and ``settings`` are None if
    their file is missing or damaged, and ``key`` also if others can read it. ``state`` is systemd's word for
    the unit, as in ``running`` or ``failed``."""

    there: bool = False
    digests: Mapping[str, str] = field(default_factory=dict)
    options: Monitor | None = None
    settings: Settings | None = None
    key: Secret | None = None
    has_key_file: bool = False
    enabled: bool = False
    state: str = ""

    @property
    def runs(self) -> bool:
        return self.state == "running"


def _options(text: str) -> Monitor | None:
    try:
        given = parse(text)
        address, port, textfile, peer_port = (given[k] for k in OPTION_KEYS)
        valid = (
            (address == OWN_ADDRESS or is_ip(address))
            and all(type(number) is int and 0 < number < 65536 for number in (port, peer_port))
            and (textfile == "" or re.fullmatch(FOLDER_PATTERN, textfile))
        )
    except (ValueError, TypeError, LookupError):
        return None
    return Monitor(address, port, textfile, peer_port) if valid else None


def _settings(text: str) -> Settings | None:
    try:
        settings = Settings.decode(parse(text)[0])
    except (ValueError, TypeError, LookupError):
        return None
    return settings if any(host.name == settings.host for host in settings.hosts) else None


# A host without a monitor starts no process for these.
@asks(
    query_file('echo there; shift; sha256sum "$@" 2> /dev/null', FOLDER, *FILES),
    query_file('systemctl show "$2" -p UnitFileState,SubState', UNIT_FILE, UNIT),
    query_file('head -c 4096 "$1"', OPTIONS),
    query_file('head -c 4194304 "$1"', CONFIG),
    query_file('stat -c "%a %u" "$1"; head -c 100 "$1"', KEY, private=True),
)
def question(listed: Result, shown: Result, options: Result, config: Result, key: Result) -> MonitorFacts:
    if not (listed.stdout or shown.stdout):
        return MonitorFacts()
    unit = properties(shown.stdout)
    return MonitorFacts(
        there=True,
        digests=digests(listed.stdout, FILES),
        options=_options(options.stdout),
        settings=_settings(config.stdout),
        key=root_key(key.stdout),
        has_key_file=bool(key.stdout),
        enabled=unit.get("UnitFileState") == "enabled",
        state=one_line(unit.get("SubState", ""), 40),
    )
