"""The settings of an interface that bear on speed, and the units by which Overweave has changed them."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence

from overweave.core.command import CommandResult, query, query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.base.parsing import PARSE_ERRORS, require_text, require_uint

OFFLOADS, GRO, QUEUE = "offloads", "gro", "queue"
UNITS = {kind: f"overweave-tune-{kind}.service" for kind in (OFFLOADS, GRO, QUEUE)}
FILES = {kind: f"/etc/systemd/system/{unit}" for kind, unit in UNITS.items()}
_EXISTING_UNITS_QUERY = query_script('for file; do [ ! -e "$file" ] || echo "$file"; done', *FILES.values())
_ETHTOOL_SCRIPT = 'command -v ethtool > /dev/null && ethtool -k "$1" && { ethtool -i "$1" || true; }'


@frozen
class LinkSettings:
    """The settings of a network interface that affect throughput.

    - ``off``: the ethtool features that are off, and neither fixed nor waiting for another feature; None
      without ethtool.
    - ``queue``: the length of the transmit queue; None without a queue.
    - ``tuned``: the kinds of tuning that have a systemd unit on the host.
    """

    interface: str
    driver: str = ""
    off: frozenset[str] | None = frozenset()
    queue: int | None = None
    tuned: tuple[str, ...] = ()


def list_installed_tunings(reader: Reader) -> tuple[str, ...]:
    """Return the kinds of tuning for which a host has a systemd unit."""
    return _parse_installed_tunings(*reader.ask(_EXISTING_UNITS_QUERY))


def gather_link_settings(reader: Reader, interface: str) -> LinkSettings:
    """Read an interface's driver, disabled offloads and transmit queue length, and the host's tuning
    units."""
    link = query("ip", "-json", "link", "show", "dev", interface)
    return parse_link_settings(
        interface, reader.ask(query_script(_ETHTOOL_SCRIPT, interface), link, _EXISTING_UNITS_QUERY)
    )


def parse_link_settings(interface: str, results: Sequence[CommandResult]) -> LinkSettings:
    """Parse an interface's throughput settings from the results of ethtool, `ip link` and the search for
    tuning units."""
    ethtool, link, existing_units = results
    driver = re.search(r"^driver: (.*)$", ethtool.stdout, re.MULTILINE)
    disabled_features = (
        frozenset(re.findall(r"^\t?([\w-]+): off$", ethtool.stdout, re.MULTILINE)) if ethtool.ok else None
    )
    return LinkSettings(
        interface,
        driver[1] if driver else "",
        disabled_features,
        _parse_tx_queue_length(link),
        _parse_installed_tunings(existing_units),
    )


def _parse_tx_queue_length(link: CommandResult) -> int | None:
    try:
        (fields,) = json.loads(link.stdout)
        return None if require_text(fields["qdisc"]) == "noqueue" else require_uint(fields["txqlen"])
    except PARSE_ERRORS:
        return None


def _parse_installed_tunings(existing_units: CommandResult) -> tuple[str, ...]:
    """Return the kinds of tuning (offloads, GRO, queue length) whose systemd unit file is in the output."""
    return tuple(kind for kind, file in FILES.items() if file in existing_units.stdout.splitlines())
