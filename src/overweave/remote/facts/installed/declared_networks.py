"""What a host records for the networks of an inventory: which containers were connected, and the
shims."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field

from overweave.core.command import CommandResult, query_file, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import require_text_map
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.system.before import FOLDER as STATE_FOLDER
from overweave.remote.facts.system.unit_state import STATE_PROPERTIES, parse_unit_state

CONNECTED_FILE = f"{STATE_FOLDER}/connected.json"
UNITS_FOLDER = "/etc/systemd/system"
SHIM_UNIT_PREFIX = "overweave-shim-"
"""The name of a shim's unit begins with this. The name of its network follows."""
# A unit stays active when its interface goes, as it does with its parent.
_SHIM_STATES_SCRIPT = r"""
PATH=$PATH:/usr/sbin:/sbin
for unit in "$1/$2"*.service; do
  [ -f "$unit" ] || continue
  device=$(sed -n 's/^ExecStart=.*ip link add \([^ ]*\) .*/\1/p' "$unit")
  [ "$(ip route show dev "$device" 2> /dev/null)" ] || continue
  printf '\0%s\n' "${unit##*/}"
  systemctl show "${unit##*/}" -p "$3"
done
true
"""


@frozen
class DeclaredState:
    """The state that a host keeps for the networks that the inventory declares.

    A shim is the interface through which the host reaches its own macvlan or ipvlan containers.

    - ``connected``: the IDs of the containers that Overweave attached, by network and then by container name.
    - ``text``: the contents of the file that lists those containers.
    - ``shims``: the text of each shim's systemd unit, by network name.
    - ``run``: the networks whose shim unit is active, and whose shim has a route in the kernel.
    """

    connected: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    text: str = ""
    shims: Mapping[str, str] = field(default_factory=dict)
    run: frozenset[str] = frozenset()


@define_question(
    query_file('head -c 1048576 "$1"', CONNECTED_FILE),
    # The NUL separates the units: none of Overweave's has a line that begins with one.
    query_script(
        'for unit in "$1/$2"*.service; do [ -f "$unit" ] || continue; '
        'printf "\\0%s\\n" "${unit##*/}"; head -c 65536 "$unit"; done',
        UNITS_FOLDER,
        SHIM_UNIT_PREFIX,
    ),
    query_script(_SHIM_STATES_SCRIPT, UNITS_FOLDER, SHIM_UNIT_PREFIX, STATE_PROPERTIES),
)
def question(recorded: CommandResult, units: CommandResult, states: CommandResult) -> DeclaredState:
    """Read which containers Overweave has attached to networks on a host, and the systemd units of the host's
    own macvlan or ipvlan interfaces (shims).

    An unreadable list of containers counts as empty.
    """
    return DeclaredState(
        connected=_parse_connected_record(recorded.stdout),
        text=recorded.stdout,
        shims=_split_by_network(units),
        run=frozenset(
            network for network, text in _split_by_network(states).items() if parse_unit_state(text).active
        ),
    )


def _split_by_network(result: CommandResult) -> dict[str, str]:
    """Split output that has a section for each shim's unit into the sections' texts, by network name."""
    sections = (section.partition("\n") for section in result.stdout.split("\0")[1:])
    return {parse_shim_network_name(unit): text for unit, _, text in sections}


def make_shim_unit_name(network: str) -> str:
    """Return the name of the systemd unit that gives the host its own interface (shim) on a macvlan or ipvlan
    network."""
    return f"{SHIM_UNIT_PREFIX}{network}.service"


def parse_shim_network_name(unit: str) -> str:
    """Return NETWORK from a unit name of the form overweave-shim-NETWORK.service."""
    return unit.removeprefix(SHIM_UNIT_PREFIX).removesuffix(".service")


def render_connected_record(connected: Mapping[str, Mapping[str, str]]) -> str:
    """Return the JSON file that lists, by network, the containers that Overweave has attached; empty if there
    are none."""
    by_network = {network: dict(containers) for network, containers in connected.items() if containers}
    return json.dumps(by_network, indent=1, sort_keys=True) + "\n" if by_network else ""


def _parse_connected_record(text: str) -> dict[str, dict[str, str]]:
    """Parse connected.json into container IDs by network and container name; empty if it is damaged."""
    try:
        raw = json.loads(text) if text else {}
        return {str(network): require_text_map(containers) for network, containers in raw.items()}
    except (ValueError, AttributeError, RecursionError):
        return {}
