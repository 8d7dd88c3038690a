"""The monitor on a host: its files, what it was set up with, and whether it runs."""

from __future__ import annotations

import re

from overweave.agent.model import shared_containers
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.record_json import is_ip, load_json_text
from overweave.core.command import CommandResult, query_file
from overweave.core.frozen import frozen
from overweave.core.model import FOLDER_PATTERN, OWN_ADDRESS, Monitor
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER
from overweave.remote.facts.system.service import ServiceFacts, build_service_queries, parse_service_fields

NAME = "overweave-monitor"
"""The monitor's name in the journal, and the name of its folder in /run."""
UNIT = f"{NAME}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
RUN_FOLDER = f"/run/{NAME}"
FOLDER = f"{STATE_FOLDER}/monitor"
START, PROGRAM, CONFIG = f"{FOLDER}/start.sh", f"{FOLDER}/monitor.py", f"{FOLDER}/config.json"
OPTIONS = f"{FOLDER}/options.json"
"""The file that keeps the inventory's monitor options, for later runs that specify none."""
OPTION_KEYS = ("address", "port", "textfile", "peer_port")
FLAG_KEYS = ("detours", "is_optional")
"""Further options, which the files of earlier builds lack."""
KEY = f"{FOLDER}/key"
FILES = (START, PROGRAM, CONFIG, OPTIONS, UNIT_FILE)
SOCKET_NAME = "overweave-socket"
SOCKET_FILES = (
    shared_containers.PROGRAM,
    *(f"/etc/systemd/system/{SOCKET_NAME}.{kind}" for kind in ("socket", "service")),
)


@frozen
class MonitorFacts(ServiceFacts):
    """The state of the connectivity monitor service on a host.

    - ``options``: the monitor's installed options; None if their file is missing or damaged.
    - ``settings``: the settings of its probes; None if their file is missing or damaged.
    """

    options: Monitor | None = None
    settings: ProbeSettings | None = None

    @property
    def has_socket(self) -> bool:
        return any(path in self.digests for path in SOCKET_FILES)


def _parse_options(text: str) -> Monitor | None:
    """Parse the monitor's options.json (address, ports, metrics folder); None if it is missing or invalid."""
    try:
        raw = load_json_text(text)
        address, port, textfile, peer_port = (raw[k] for k in OPTION_KEYS)
        valid = (
            (address == OWN_ADDRESS or is_ip(address))
            and all(type(number) is int and 0 < number < 65536 for number in (port, peer_port))
            and (textfile == "" or re.fullmatch(FOLDER_PATTERN, textfile))
        )
    except (ValueError, TypeError, LookupError):
        return None
    flags = {key: raw[key] for key in FLAG_KEYS if isinstance(raw.get(key), bool)}
    return Monitor(address, port, textfile, peer_port, **flags) if valid else None


def _parse_settings(text: str) -> ProbeSettings | None:
    """Parse the probe settings in the monitor's config.json; None if they are invalid or don't list their own
    host."""
    try:
        settings = ProbeSettings.decode(load_json_text(text)[0])
    except (ValueError, TypeError, LookupError):
        return None
    return settings if any(host.name == settings.host for host in settings.hosts) else None


@define_question(
    query_file('head -c 4096 "$1"', OPTIONS),
    query_file('head -c 4194304 "$1"', CONFIG),
    *build_service_queries(UNIT_FILE, KEY, FILES + SOCKET_FILES),
)
def question(options: CommandResult, config: CommandResult, *service: CommandResult) -> MonitorFacts:
    """Read the monitor's options, settings and service state from a host."""
    fields = parse_service_fields(FILES + SOCKET_FILES, *service)
    return MonitorFacts(
        **fields, options=_parse_options(options.stdout), settings=_parse_settings(config.stdout)
    )
