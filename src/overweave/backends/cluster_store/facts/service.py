"""The store as a service of a host: its unit, its process, its data, and the program itself."""

from __future__ import annotations

import re

from overweave.backends.cluster_store.stores.consul import DATA
from overweave.core.command import CommandResult, query_script
from overweave.core.frozen import frozen
from overweave.core.model import STORE_SERVICE
from overweave.core.protocols import Reader
from overweave.remote.facts.base.parsing import parse_properties
from overweave.remote.facts.base.question import define_question
from overweave.remote.facts.installed.boot_unit import MAX_FILE_BYTES
from overweave.remote.facts.system.unit_state import STATE_PROPERTIES, parse_unit_state

UNIT = f"{STORE_SERVICE}.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
SPEC_DIGEST_VARIABLE = "OVERWEAVE_SPEC"
"""The process has this variable in its environment: a digest of the settings with which it was started."""
_SCRIPT = f"""\
program=$(command -v consul)
case $program in /*) echo "$program" ;; *) echo ;; esac
[ -e "$1" ] || [ -d "$2" ] || exit 0
[ ! -d "$2" ] || echo data=yes
systemctl show "$3" -p {STATE_PROPERTIES}
pid=$(systemctl show -p MainPID --value "$3")
tr '\\0' '\\n' 2> /dev/null < "/proc/$pid/environ" | grep "^$4="
echo "exe=$(readlink "/proc/$pid/exe")"
echo
[ ! -e "$1" ] || head -c "$5" "$1"
"""
VERSION_QUERY = query_script("timeout 20 consul version 2>&1 | head -n 1 | head -c 200")
VERSION_PATTERN = re.compile(r"Consul v(\d{1,6}(?:\.\d{1,6}){1,2})")
PROGRAM_PATH_PATTERN = re.compile(r"/[A-Za-z0-9_./+-]{1,200}")


@frozen
class StoreService:
    """The state of the systemd service that runs Consul on a host.

    - ``program``: the path of the Consul binary; "" if there is none.
    - ``unit``: the text of the unit file; "" if there is none.
    - ``made_from``: the digest of the settings with which Consul was started; "" if it is not running.
    - ``data``: whether Consul's data folder exists.
    - ``replaced``: whether the binary was replaced after the running process started.
    """

    program: str = ""
    unit: str = ""
    enabled: bool = False
    running: bool = False
    made_from: str = ""
    data: bool = False
    replaced: bool = False


@define_question(query_script(_SCRIPT, UNIT_FILE, DATA, UNIT, SPEC_DIGEST_VARIABLE, str(MAX_FILE_BYTES)))
def question(result: CommandResult) -> StoreService:
    """Read the state of the Consul service on a host."""
    program, _, rest = result.stdout.partition("\n")
    state_text, _, unit = rest.partition("\n\n")
    state, unit_state = parse_properties(state_text), parse_unit_state(state_text)
    return StoreService(
        program=program if PROGRAM_PATH_PATTERN.fullmatch(program) else "",
        unit=unit,
        enabled=unit_state.enabled,
        running=unit_state.active,
        made_from=state.get(SPEC_DIGEST_VARIABLE, ""),
        data="data" in state,
        replaced=state.get("exe", "").endswith(" (deleted)"),
    )


def read_consul_version(reader: Reader) -> str:
    """Return the version of the host's Consul, such as ``1.8.7``, or "". This takes 0.1 s."""
    (result,) = reader.ask(VERSION_QUERY)
    match = VERSION_PATTERN.match(result.stdout)
    return match[1] if match else ""
