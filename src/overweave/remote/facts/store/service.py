"""The store as a service of a host: its unit, its process, its data, and the program itself."""

from __future__ import annotations

import re

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.boot_unit import LIMIT
from overweave.remote.facts.parsing import properties
from overweave.remote.facts.question import asks
from overweave.remote.stores.consul import DATA

UNIT = "overweave-consul.service"
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
MADE_FROM = "OVERWEAVE_SPEC"
"""The process has this variable in its environment: a digest of the settings with which it was started."""
_SCRIPT = """\
program=$(command -v consul)
case $program in /*) echo "$program" ;; *) echo ;; esac
[ -e "$1" ] || [ -d "$2" ] || exit 0
[ ! -d "$2" ] || echo data=yes
systemctl show "$3" -p UnitFileState,ActiveState
pid=$(systemctl show -p MainPID --value "$3")
tr '\\0' '\\n' 2> /dev/null < "/proc/$pid/environ" | grep "^$4="
echo "exe=$(readlink "/proc/$pid/exe")"
echo
[ ! -e "$1" ] || head -c "$5" "$1"
"""
VERSION = query_script("timeout 20 consul version 2>&1 | head -n 1 | head -c 200")
SAID = re.compile(r"Consul v(\d{1,6}(?:\.\d{1,6}){1,2})")
PROGRAM = re.compile(r"/[A-Za-z0-9_./+-]{1,200}")


@frozen
class StoreService:
    """The store's service on a host.

    - ``program`` is the path of the host's Consul, "" without one.
    - ``unit`` is the text of the unit's file, "" without one.
    - ``made_from`` is the digest of the settings with which the process was started, "" if none runs.
    - ``data``: the folder for its data exists.
    - ``replaced``: the program was replaced after the process started.
    """

    program: str = ""
    unit: str = ""
    enabled: bool = False
    running: bool = False
    made_from: str = ""
    data: bool = False
    replaced: bool = False


@asks(query_script(_SCRIPT, UNIT_FILE, DATA, UNIT, MADE_FROM, str(LIMIT)))
def question(result: Result) -> StoreService:
    program, _, rest = result.stdout.partition("\n")
    about, _, unit = rest.partition("\n\n")
    state = properties(about)
    return StoreService(
        program=program if PROGRAM.fullmatch(program) else "",
        unit=unit,
        enabled=state.get("UnitFileState") == "enabled",
        running=state.get("ActiveState") == "active",
        made_from=state.get(MADE_FROM, ""),
        data="data" in state,
        replaced=state.get("exe", "").endswith(" (deleted)"),
    )


def version(reader: Reader) -> str:
    """The version of the host's Consul, such as ``1.8.7``, or "". This takes 0.1 s."""
    (result,) = reader.ask(VERSION)
    match = SAID.match(result.stdout)
    return match[1] if match else ""
