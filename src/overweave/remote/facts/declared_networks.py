"""What a host records for the networks of an inventory: which containers were connected, and the
shims."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import Result, query_file, query_script
from overweave.core.frozen import frozen

from .before import FOLDER as STATE_FOLDER
from .parsing import text_map
from .question import asks

CONNECTED = f"{STATE_FOLDER}/connected.json"
UNITS = "/etc/systemd/system"
SHIM = "overweave-shim-"
"""The name of a shim's unit begins with this. The name of its network follows."""


@frozen
class DeclaredState:
    """``connected`` has, for each network, the ids of the containers that were connected, by container name.
    ``text`` is the text of that file. ``shims`` has the text of each shim's unit by the network's name, and
    ``run`` the networks whose shims run."""

    connected: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    text: str = ""
    shims: Mapping[str, str] = field(default_factory=dict)
    run: frozenset[str] = frozenset()


@asks(
    query_file('head -c 1048576 "$1"', CONNECTED),
    # The NUL separates the units: none of Overweave's has a line that begins with one.
    query_script(
        'for unit in "$1/$2"*.service; do [ -f "$unit" ] || continue; '
        'printf "\\0%s\\n" "${unit##*/}"; head -c 65536 "$unit"; done',
        UNITS,
        SHIM,
    ),
    query_script(
        'for unit in "$1/$2"*.service; do [ -f "$unit" ] || continue; '
        'systemctl -q is-active "${unit##*/}" && echo "${unit##*/}"; done; true',
        UNITS,
        SHIM,
    ),
)
def question(recorded: Result, units: Result, active: Result) -> DeclaredState:
    """If the record of connected containers can't be read, it counts as empty."""
    shims = {}
    for part in units.stdout.split("\0")[1:]:
        name, _, text = part.partition("\n")
        shims[network_of(name)] = text
    return DeclaredState(
        connected=_connected(recorded.stdout),
        text=recorded.stdout,
        shims=shims,
        run=frozenset(network_of(name) for name in active.stdout.split()),
    )


def unit_of(network: str) -> str:
    return f"{SHIM}{network}.service"


def network_of(unit: str) -> str:
    return unit.removeprefix(SHIM).removesuffix(".service")


def note(connected: Mapping[str, Mapping[str, str]]) -> str:
    """The text of the file, "" if no container was connected."""
    by_network = {network: dict(containers) for network, containers in connected.items() if containers}
    return json.dumps(by_network, indent=1, sort_keys=True) + "\n" if by_network else ""


def _connected(text: str) -> dict[str, dict[str, str]]:
    try:
        raw = json.loads(text) if text else {}
        return {str(network): text_map(containers) for network, containers in raw.items()}
    except (ValueError, AttributeError, RecursionError):
        return {}
