"""The monitor on a host: its files, what it was set up with, and whether it runs."""

from __future__ import annotations

import re

from overweave.agent.records import Settings, is_ip, parse
from overweave.core.command import Result, query_file
from overweave.core.frozen import frozen
from overweave.core.model import FOLDER_PATTERN, OWN_ADDRESS, Monitor

from .before import FOLDER as STATE_FOLDER
from .question import asks
from .service import ServiceFacts, service_fields, service_queries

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
class MonitorFacts(ServiceFacts):
    """``options`` and ``settings`` are None if their file is missing or damaged."""

    options: Monitor | None = None
    settings: Settings | None = None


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


@asks(
    query_file('head -c 4096 "$1"', OPTIONS),
    query_file('head -c 4194304 "$1"', CONFIG),
    *service_queries(UNIT_FILE, KEY, FILES),
)
def question(options: Result, config: Result, *service: Result) -> MonitorFacts:
    fields = service_fields(FILES, *service)
    return MonitorFacts(**fields, options=_options(options.stdout), settings=_settings(config.stdout))
